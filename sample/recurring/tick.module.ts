import { type DynamicModule, Module } from '@nestjs/common';
import { RatchetModule } from 'nestjs-ratchet';
import { coordinatorByUrl } from '../coordinator/by-url.js';
import { TickJobs } from './tick.jobs.js';

/** The sample's own schema, which is dropped at the start of each run. */
export const TICK_SCHEMA = 'sample_recurring';

@Module({})
export class TickModule {
  /** @param nodeId - If undefined, this process runs no jobs and acts only as a client. */
  static for(databaseUrl: string, nodeId?: string): DynamicModule {
    return {
      module: TickModule,
      imports: [
        RatchetModule.forRoot({
          connection: databaseUrl,
          schema: TICK_SCHEMA,
          coordinator: coordinatorByUrl(),
          // Rescue the jobs of a killed process after only three seconds, to keep the sample short.
          heartbeat: { interval: '1s', grace: '3s' },
          ...(nodeId === undefined ? { worker: false } : { nodeId }),
        }),
      ],
      providers: nodeId === undefined ? [] : [TickJobs],
    };
  }
}
