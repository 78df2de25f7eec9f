/**
 * Makes all instances of an app close at the same time. Nest calls shutdown hooks one module after the other,
 * so the timeouts of the instances would otherwise add up. Each instance has a `JointShutdown`, and the first one that
 * Nest calls acts for all. That is before Nest closes the `DataSource` of any instance.
 */
import type { OnApplicationShutdown } from '@nestjs/common';
import { RatchetRuntime } from '../../worker/runtime.js';
import type { InstanceDirectory } from './instance-directory.js';

export class JointShutdown implements OnApplicationShutdown {
  constructor(private readonly directory: InstanceDirectory) {}

  async onApplicationShutdown(): Promise<void> {
    await Promise.all(runtimesOf(this.directory).map((runtime) => runtime.close()));
  }
}

/** Returns a promise for each instance that is draining right now. */
export function drainsInProgress(directory: InstanceDirectory): Promise<void>[] {
  return runtimesOf(directory).flatMap((runtime) => (runtime.state === 'draining' ? runtime.drained() : []));
}

/** A single instance needs no coordination, because Nest calls the hooks of its runtime. */
function runtimesOf({ entries }: InstanceDirectory): RatchetRuntime[] {
  return entries.length > 1 ? entries.map((entry) => entry.get(RatchetRuntime)) : [];
}
