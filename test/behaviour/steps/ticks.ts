/** A signal that carries a number, for the specs of jobs with many waits. */
import { defineSignal, type JobContext } from 'nestjs-ratchet';

export const Tick = defineSignal<number>('tick');

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index);

/** Takes signals of the job's own key, one after the other. */
export async function takeTicks(ctx: JobContext, count: number): Promise<unknown[]> {
  const taken: unknown[] = [];
  for (const index of upTo(count)) taken.push(await ctx.waitForSignal(`tick ${index}`, Tick.for(ctx.jobId)));
  return taken;
}
