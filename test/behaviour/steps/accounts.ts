/** The workflow of an account, which handles events until it is idle. The specs of `signalOrStart` and `ctx.continue` share it. */
import { defineJob, defineSignal, type JobContext, type JobPolicy, type JobScheduler } from 'nestjs-ratchet';
import type { HandlerApps, Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

export const Event = defineSignal<number>('event', { perTenant: false });
export const KEY = 'account:1';

export interface Loop {
  /** Runs inside the step that handles an event, before the event counts as handled. */
  readonly onEvent?: (event: number, ctx: JobContext) => unknown;
  /** Runs inside the last step of a job. */
  readonly onLast?: (ctx: JobContext) => unknown;
  readonly onUndo?: () => unknown;
  /** By default, the job ends as soon as it finds no event. */
  readonly idle?: number | '1h';
  readonly continueAfter?: number;
  readonly policy?: JobPolicy;
  readonly options?: Options;
}

export function accountLoop({ onEvent, onLast, onUndo, idle = 30, continueAfter }: Loop, handled: number[]) {
  return async (payload: { round: number }, ctx: JobContext) => {
    if (onUndo) await ctx.step('open', () => 'opened', { compensate: onUndo });
    for (let count = 0; ; count += 1) {
      if (count === continueAfter) await ctx.continue({ round: payload.round + 1 });
      const event = await ctx.waitForSignal(`wait ${count}`, Event, { timeout: idle });
      if (event === null) break;
      await ctx.step(`handle ${count}`, async () => {
        await onEvent?.(event, ctx);
        handled.push(event);
      });
    }
    await ctx.step('last', () => onLast?.(ctx));
    return payload.round;
  };
}

export async function bootAccounts(apps: HandlerApps, loop: Loop = {}) {
  const Account = defineJob<{ round: number }, number>('account', { maxRetries: 0, ...loop.policy });
  const handled: number[] = [];
  const { app, scheduler } = await apps.boot(
    { account: [Account, accountLoop(loop, handled)] },
    loop.options,
  );
  const send = (event: number, more: object = {}, by: Pick<JobScheduler, 'signalOrStart'> = scheduler) =>
    by.signalOrStart(Event, event, { job: Account, payload: { round: 0 }, businessKey: KEY, ...more });
  const hasHandled = (count: number) => until(() => handled.length >= count);
  const isIdle = () =>
    until(async () => (await scheduler.count({ status: ['pending', 'running', 'waiting'] })) === 0);
  return { app, scheduler, Account, handled, send, hasHandled, isIdle };
}

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1);
