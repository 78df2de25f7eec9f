/** Makes the calls of the events `asks`, and gives each node their handlers. `checks/costs.ts` judges them. */
import { type INestApplicationContext, type Provider } from '@nestjs/common';
import { defineJob, defineLimit, Job, type JobContext, JobScheduler } from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type AskCall, type AskRun, type History } from '../history.js';
import { type Ask, ASK_NAMES, type AsksEvent, budgetsOf, type Settings } from '../workload/workload.js';
import { FAULTS } from './service.js';

const WORK_MS = 50;
const SLEEP_MS = 1_500;
const MAX_POLLS = 1_800;

type Payload = Ask & { readonly no: number };

function defineAsks(settings: Settings) {
  const { plan, provider } = budgetsOf(settings);
  const cost = (ask: Payload): number => ask.cost;
  const limits = [
    defineLimit<Payload>('provider', { rateLimit: { ...provider, cost } }),
    defineLimit<Payload>('plan', { perTenant: false, rateLimit: { ...plan, cost, key: ({ key }) => key } }),
  ];
  const policy = { limits, maxRetries: 3, backoff: { type: 'fixed', delay: 200, jitter: 0 } } as const;
  return {
    Chat: defineJob<Payload>(ASK_NAMES[0], policy),
    Summary: defineJob<Payload>(ASK_NAMES[1], policy),
  };
}

export function askProvider(settings: Settings, history: History, node: string): Provider {
  const { Chat, Summary } = defineAsks(settings);
  async function run({ no, actual, habit }: Payload, ctx: JobContext): Promise<void> {
    const slot = { ...history.begin(), node };
    history.asks.slots.push(slot);
    ctx.defer(() => void (slot.toMs = history.nowMs));
    const callModel = async (): Promise<void> => {
      // A rate counts the start of the handler. A step that is retried begins a round trip after that.
      const ran: AskRun = { no, node, fromMs: slot.fromMs };
      history.asks.runs.push(ran);
      await sleep(realTime, WORK_MS);
      if (actual === undefined) return;
      ran.report = history.begin();
      await ctx.reportCost(actual);
      ran.report.toMs = history.nowMs;
    };
    if (habit === 'fails' && no % 2 === 1)
      return await ctx.step('model', async ({ attempt }) => {
        await callModel();
        if (attempt === 1) throw new Error('The model is overloaded.');
      });
    if (habit !== 'sleeps') await callModel();
    else {
      await ctx.step('model', callModel);
      await ctx.sleep('rest', SLEEP_MS);
    }
    if (habit === 'fails' && ctx.execution === 1) throw new Error('The model is overloaded.');
  }
  class AskHandlers {
    @Job(Chat)
    chat(payload: Payload, ctx: JobContext): Promise<void> {
      return run(payload, ctx);
    }
    @Job(Summary)
    summary(payload: Payload, ctx: JobContext): Promise<void> {
      return run(payload, ctx);
    }
  }
  return AskHandlers;
}

export async function sendAsks(
  appOf: () => INestApplicationContext,
  settings: Settings,
  history: History,
  { asks }: AsksEvent,
): Promise<void> {
  const { Chat, Summary } = defineAsks(settings);
  const attempt = async <T>(call: (scheduler: JobScheduler) => Promise<T>): Promise<T | undefined> => {
    try {
      return await call(appOf().get(JobScheduler));
    } catch (error) {
      const { code = 'none', stack } = error as Error & { code?: string };
      if (!FAULTS.includes(code)) history.surprises.push(`ask: ${stack}`);
      return undefined;
    }
  };
  const open = new Map<string, AskCall>();
  for (const ask of asks) {
    await sleep(realTime, ask.afterMs);
    const call: AskCall = { ...history.begin(), ask };
    const payload = { ...ask, no: history.asks.calls.push(call) - 1 };
    const handle = await attempt((scheduler) =>
      ask.isByName
        ? scheduler.enqueueNamed(ask.name, payload)
        : scheduler.enqueue(ask.name === Chat.name ? Chat : Summary, payload),
    );
    if (!handle) continue;
    call.toMs = history.nowMs;
    open.set(handle.id, call);
  }
  for (let poll = 0; open.size > 0 && poll < MAX_POLLS; poll += 1) {
    await sleep(realTime, 1_000);
    for (const [id, call] of open) {
      const { status, error } = (await attempt((scheduler) => scheduler.get(id))) ?? {};
      if (status !== 'succeeded' && status !== 'failed') break;
      call.end = { status, error };
      open.delete(id);
    }
  }
}
