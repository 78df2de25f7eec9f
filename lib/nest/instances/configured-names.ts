/**
 * Remembers the names that this process has passed to `forRoot`. `manualRatchet` needs them to override the providers
 * of every instance, and Nest offers no hook between scanning an app and applying its overrides.
 */
import { DEFAULT_INSTANCE } from '../../jobs/rules/instance-route.js';

type Listener = (name: string) => void;

const names = new Set([DEFAULT_INSTANCE]);
/** The references are weak, because a test suite creates thousands of builders that each hold an app. */
const listeners = new Set<WeakRef<Listener>>();
const listenersByOwner = new WeakMap<object, Listener>();

export function noteConfiguredName(name: string): void {
  if (names.has(name)) return;
  names.add(name);
  for (const reference of listeners) {
    const listener = reference.deref();
    if (listener) listener(name);
    else listeners.delete(reference);
  }
}

/** Calls `listener` with each name so far, and with each later name for as long as `owner` exists. */
export function forEachConfiguredName(owner: object, listener: Listener): void {
  listenersByOwner.set(owner, listener);
  listeners.add(new WeakRef(listener));
  for (const name of names) listener(name);
}
