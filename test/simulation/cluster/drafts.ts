/** Makes the calls of the events `draft`, and gives each node their handler. `checks/drafts.ts` judges them. */
import { type INestApplicationContext, type Provider } from '@nestjs/common';
import { defineJob, Job, type JobContext, JobScheduler, UnrecoverableError } from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type DraftResult, type History } from '../history.js';
import { DRAFT, type DraftEvent } from '../workload/workload.js';
import { FAULTS } from './service.js';

const REFUSALS = ['FORK_REFUSED', 'STEP_NOT_FOUND', 'JOB_NOT_FOUND'];
const Draft = defineJob<Pick<DraftEvent, 'commits' | 'fails'>>(DRAFT);

/** The steps take no time, but a draft holds its slot while they are recorded. */
export function draftProvider(history: History): Provider {
  const { drafts } = history;
  class DraftHandler {
    @Job(Draft)
    async draft({ commits, fails }: Pick<DraftEvent, 'commits' | 'fails'>, ctx: JobContext): Promise<void> {
      const { jobId } = ctx;
      const span = { fromMs: history.nowMs, toMs: history.nowMs };
      drafts.executions.push(span);
      ctx.defer(() => void (span.toMs = history.nowMs));
      const step = async (name: string, hasCompensation: boolean): Promise<void> => {
        const compensate = (result: DraftResult): void => void drafts.undone.push({ jobId, ...result });
        const run = (): DraftResult => ({ step: name, madeBy: jobId });
        drafts.received.push({
          jobId,
          ...(await ctx.step(name, run, hasCompensation ? { compensate } : {})),
        });
      };
      await step('outline', false);
      await step('reserve', true);
      await ctx.sleep('think', 1_000);
      if (commits) await ctx.commit('reserved');
      await step('write', true);
      await ctx.sleep('review', 1_000);
      await step('send', false);
      if (fails === (ctx.idempotencyKey ? 'forks' : 'original'))
        throw new UnrecoverableError('The draft is rejected.');
    }
  }
  return DraftHandler;
}

export async function sendDraft(
  appOf: () => INestApplicationContext,
  { drafts, surprises }: History,
  { commits, fails, forks }: DraftEvent,
): Promise<void> {
  const attempt = async (call: (scheduler: JobScheduler) => Promise<{ id: string }>) => {
    try {
      return (await call(appOf().get(JobScheduler))).id;
    } catch (error) {
      const { code = 'none', stack } = error as Error & { code?: string };
      if (REFUSALS.includes(code)) drafts.refusals.add(code);
      else if (!FAULTS.includes(code)) surprises.push(`draft: ${stack}`);
      return undefined;
    }
  };
  const firstId = await attempt((scheduler) => scheduler.enqueue(Draft, { commits, fails }));
  if (!firstId) return;
  let lastId = firstId;
  for (const { afterMs, from, isOfLastFork } of forks) {
    await sleep(realTime, afterMs);
    const originalId = isOfLastFork ? lastId : firstId;
    const id = await attempt((scheduler) => scheduler.fork(originalId, { from }));
    if (id) drafts.forks.set((lastId = id), { originalId, from });
  }
}
