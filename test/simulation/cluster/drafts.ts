/** Makes the calls of the events `draft`, and gives each node their handler. `checks/drafts.ts` judges them. */
import { type INestApplicationContext, type Provider } from '@nestjs/common';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  type StepContext,
  UnrecoverableError,
} from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type DraftResult, type History } from '../history.js';
import { DRAFT, type DraftEvent } from '../workload/workload.js';
import { Emitter } from './emitter.js';
import { type World } from './handlers.js';
import { FAULTS } from './service.js';

const REFUSALS = ['FORK_REFUSED', 'STEP_NOT_FOUND', 'JOB_NOT_FOUND'];
type DraftPayload = Pick<DraftEvent, 'commits' | 'fails' | 'emits'>;
const Draft = defineJob<DraftPayload>(DRAFT);

/** The steps take no time, but a draft holds its slot while they are recorded. */
export function draftProvider({ history, readers }: World): Provider {
  const { drafts } = history;
  class DraftHandler {
    @Job(Draft)
    async draft({ commits, fails, emits }: DraftPayload, ctx: JobContext): Promise<void> {
      const { jobId } = ctx;
      const span = { fromMs: history.nowMs, toMs: history.nowMs };
      drafts.executions.push(span);
      ctx.defer(() => void (span.toMs = history.nowMs));
      const emitter = emits ? new Emitter(history.streams, ctx) : undefined;
      if (emitter) readers.follow(jobId);
      const step = async (name: string, hasCompensation: boolean): Promise<void> => {
        const compensate = (result: DraftResult): void => void drafts.undone.push({ jobId, ...result });
        const made = { step: name, madeBy: jobId };
        // The ids of the service's works are positive.
        const run = (given: StepContext): DraftResult | Promise<DraftResult> =>
          emitter?.inStep(name, given, () => ({ ...made, workId: -history.streams.emissions.length })) ??
          made;
        emitter?.own(`before ${name}`);
        const result = await ctx.step(name, run, hasCompensation ? { compensate } : {});
        emitter?.received(result as DraftResult & { workId: number });
        drafts.received.push({ jobId, ...result });
      };
      await step('outline', false);
      await step('reserve', true);
      emitter?.own('before think');
      await ctx.sleep('think', 1_000);
      if (commits) await ctx.commit('reserved');
      await step('write', true);
      await ctx.sleep('review', 1_000);
      await step('send', false);
      if (fails === (ctx.idempotencyKey ? 'forks' : 'original'))
        throw new UnrecoverableError('The draft is rejected.');
      emitter?.end();
    }
  }
  return DraftHandler;
}

export async function sendDraft(
  appOf: () => INestApplicationContext,
  { drafts, surprises }: History,
  { commits, fails, emits, forks }: DraftEvent,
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
  const firstId = await attempt((scheduler) =>
    scheduler.enqueue(Draft, { commits, fails, ...(emits && { emits }) }),
  );
  if (!firstId) return;
  let lastId = firstId;
  for (const { afterMs, from, isOfLastFork } of forks) {
    await sleep(realTime, afterMs);
    const originalId = isOfLastFork ? lastId : firstId;
    const id = await attempt((scheduler) => scheduler.fork(originalId, { from }));
    if (id) drafts.forks.set((lastId = id), { originalId, from });
  }
}
