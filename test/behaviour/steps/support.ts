import {
  defineJob,
  defineSignal,
  type JobContext,
  type JobHandle,
  type JobPolicy,
  type JobScheduler,
} from 'nestjs-ratchet';
import { type HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

export const Answered = defineSignal<{ by: string }>('answered', { perTenant: false });
export const AT_ONCE = { type: 'none' } as const;

type Options = Parameters<HandlerApps['boot']>[1];

/** An app with one job `flow`, and a list in which its handler notes what it really does. */
export async function bootFlow(
  apps: HandlerApps,
  handler: (ctx: JobContext, did: (what: string) => string) => unknown,
  {
    policy = {},
    options,
    more = {},
  }: { policy?: JobPolicy; options?: Options; more?: Parameters<HandlerApps['boot']>[0] } = {},
) {
  const Flow = defineJob('flow', { backoff: AT_ONCE, ...policy });
  const done: string[] = [];
  const did = (what: string): string => (done.push(what), what);
  const { app, scheduler } = await apps.boot(
    { flow: [Flow, (_, ctx) => handler(ctx, did)], ...more },
    options,
  );
  return { app, scheduler, done, start: () => scheduler.enqueue(Flow) };
}

/** The job has left at a wait so often. */
export function hasLeft(scheduler: JobScheduler, { id }: JobHandle, times = 1): Promise<void> {
  return until(
    async () =>
      (await scheduler.executions(id)).filter(({ outcome }) => outcome === 'waited').length >= times,
  );
}

/** The stored error of a job that fails for good. */
export async function failureOf(scheduler: JobScheduler, handle: JobHandle): Promise<string | undefined> {
  await handle.result().catch(() => undefined);
  const job = await scheduler.get(handle.id);
  return job?.status === 'failed' ? job.error : undefined;
}
