/** A job that returns the first signal that it receives, so that a test can check which signals reach a job. */
import { defineJob, type JobContext, type JobScheduler } from 'nestjs-ratchet';
import { Answered } from './support.js';

export const Listen = defineJob<number, string>('listen');

/** The job answers with the first signal of its key that counts. */
export async function listen(key: number, ctx: JobContext): Promise<string> {
  return (await ctx.waitForSignal('answer', Answered.for(key), { timeout: '10s' }))?.by ?? 'missed';
}

export const send = (scheduler: JobScheduler, key: number, by: string) =>
  scheduler.signal(Answered, { by }, { key });
