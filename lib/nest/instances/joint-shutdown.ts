/**
 * Makes all instances of an app drain and close at the same time. Nest calls shutdown hooks one module after the other,
 * so the timeouts of the instances would otherwise add up. Each instance has a `JointShutdown`, and the first one that
 * Nest calls acts for all. That is before Nest closes the `DataSource` of any instance.
 */
import type { OnApplicationShutdown, OnModuleDestroy } from '@nestjs/common';
import { RatchetRuntime } from '../../worker/runtime.js';
import type { InstanceDirectory } from './instance-directory.js';

export class JointShutdown implements OnModuleDestroy, OnApplicationShutdown {
  constructor(private readonly directory: InstanceDirectory) {}

  onModuleDestroy(): void {
    drainTogether(this.directory);
  }

  async onApplicationShutdown(): Promise<void> {
    await Promise.all(runtimesOf(this.directory).map((runtime) => runtime.close()));
  }
}

/** Starts the drains, and does not wait for them. */
export function drainTogether(directory: InstanceDirectory): void {
  for (const runtime of runtimesOf(directory)) runtime.onModuleDestroy();
}

/** Returns a promise for each instance that is draining right now. */
export function drainsInProgress(directory: InstanceDirectory): Promise<void>[] {
  return runtimesOf(directory).flatMap((runtime) => (runtime.state === 'draining' ? runtime.drained() : []));
}

/** A single instance needs no coordination, because Nest calls the hooks of its runtime. */
function runtimesOf({ entries }: InstanceDirectory): RatchetRuntime[] {
  return entries.length > 1 ? entries.map((entry) => entry.get(RatchetRuntime)) : [];
}
