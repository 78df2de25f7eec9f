/** Gives each node the job `DIGEST`, and a `@Recurring` for it if the process is one of those that declare the schedule. */
import { type INestApplicationContext, type Type } from '@nestjs/common';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  Recurring,
  RecurringScheduler,
} from '../../../lib/index.js';
import { type History } from '../history.js';
import { type DecoratorPlan, DIGEST } from '../workload/workload.js';
import { type SimulatedProcess } from './simulated-process.js';

/**
 * The handler takes no time, so only a backlog of its jobs holds a slot. Each job needs one retry.
 * Each process declares its own name as the payload, as if each had other code.
 */
export function digestProvider(plan: DecoratorPlan, history: History, process: SimulatedProcess): Type {
  const { everyMs, untilMs, backoffMs, misfire, declaredBy } = plan;
  class Digests {
    @Job(defineJob(DIGEST, { maxRetries: 1, backoff: { type: 'fixed', delay: backoffMs } }))
    digest(_: unknown, { execution }: JobContext): void {
      if (!process.isKilled) history.digest.startsMs.push(history.nowMs);
      if (execution === 1) throw new Error('The digest is not ready.');
    }
  }
  if (!declaredBy.includes(process.name)) return Digests;
  history.digest.declarations.push({ ...history.begin(), process: process.name, node: process.node });
  const until = new Date(history.originMs + untilMs);
  const decorator = Recurring(
    { every: everyMs },
    { id: DIGEST, misfire, overlap: 'allow', until, payload: process.name },
  ) as MethodDecorator;
  decorator(Digests.prototype, 'digest', Object.getOwnPropertyDescriptor(Digests.prototype, 'digest')!);
  return Digests;
}

/** Notes that a process has begun to drain, or was killed. */
export function endDeclaration({ digest, nowMs }: History, process: SimulatedProcess): void {
  for (const declaration of digest.declarations)
    if (declaration.process === process.name) declaration.toMs = Math.min(declaration.toMs, nowMs);
}

export async function noteDigestAtEnd(app: INestApplicationContext, history: History): Promise<void> {
  const recurring = app.get(RecurringScheduler);
  const schedule = await recurring.get(DIGEST);
  if (!schedule) return;
  const occurrences = await recurring.occurrences(DIGEST, { limit: 200 });
  const paused = await app.get(JobScheduler).count({ name: DIGEST, status: 'paused' });
  history.digest.end = { atMs: history.nowMs, schedule, occurrences, paused };
}
