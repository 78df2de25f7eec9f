import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobContext, type PayloadOf } from 'nestjs-ratchet';

/** The mail lane has many short jobs, some of which are urgent. */
export const SendMail = defineJob<{ n: number }>('lanes.mail', { lane: 'mail' });
/** The reports lane has fewer, longer jobs. */
export const BuildReport = defineJob<{ n: number }>('lanes.report', { lane: 'reports' });

/** Mail jobs are short enough that a node claims them before it has a free slot. Report jobs are too long for that. */
const MAIL_MS = 20;
const REPORT_MS = 120;

/** Simulates work that waits for I/O, as most jobs do. The work stops as soon as the job's signal is aborted. */
@Injectable()
export class LaneJobs {
  @Job(SendMail)
  async send(_payload: PayloadOf<typeof SendMail>, { signal }: JobContext): Promise<void> {
    await sleep(MAIL_MS, undefined, { signal });
  }

  @Job(BuildReport)
  async build(_payload: PayloadOf<typeof BuildReport>, { signal }: JobContext): Promise<void> {
    await sleep(REPORT_MS, undefined, { signal });
  }
}
