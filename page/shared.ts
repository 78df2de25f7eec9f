/**
 * An observable value that several components share. A component that calls `useShared` renders again when the value
 * changes.
 */
import { useLayoutEffect, useState } from 'preact/hooks';

export class Shared<T> {
  readonly listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    for (const listener of this.listeners) listener(value);
  }
}

export function useShared<T>(shared: Shared<T>): T {
  const [, show] = useState(shared.value);
  useLayoutEffect(() => {
    shared.listeners.add(show);
    show(shared.value);
    return () => {
      shared.listeners.delete(show);
    };
  }, [shared]);
  return shared.value;
}
