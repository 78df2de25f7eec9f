import { type DynamicModule, Module } from '@nestjs/common';
import { RatchetModule } from 'nestjs-ratchet';
import { coordinatorByUrl } from '../coordinator/by-url.js';
import { LaneJobs } from './lane.jobs.js';

/** The sample's own schema, which is dropped at the start of each run. */
export const LANES_SCHEMA = 'sample_lanes';

@Module({})
export class LanesModule {
  /**
   * @param nodeId - If undefined, this process runs no jobs. It only enqueues jobs, and reads and controls the buckets.
   */
  static for(databaseUrl: string, nodeId?: string): DynamicModule {
    return {
      module: LanesModule,
      imports: [
        RatchetModule.forRoot({
          connection: databaseUrl,
          schema: LANES_SCHEMA,
          coordinator: coordinatorByUrl(),
          // All lanes of a node share these slots.
          concurrency: 8,
          lanes: {
            // Each priority gets its own buckets, so that many low-priority jobs cannot take the slots of critical
            // jobs. The priorities that are not listed (high, low) get one bucket each. `lowest` is disabled, so
            // enqueuing a job with that priority throws.
            mail: { buckets: { critical: 2, normal: 1, lowest: 0 } },
            // This lane has one bucket for all priorities. It uses at most four slots, and two slots are reserved for
            // it.
            reports: { concurrency: 4, reserved: 2 },
          },
          // Rescue the jobs of a killed process after only three seconds, to keep the sample short.
          heartbeat: { interval: '1s', grace: '3s' },
          ...(nodeId === undefined ? { worker: false } : { nodeId }),
        }),
      ],
      providers: nodeId === undefined ? [] : [LaneJobs],
    };
  }
}
