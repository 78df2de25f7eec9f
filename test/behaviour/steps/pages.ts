/** Builds jobs with many step records, for the two specs `large-records.spec.ts`. */
import { type JobContext } from 'nestjs-ratchet';
import { type StepRecord, type StepStore } from '../../../lib/store/steps/step-store.js';
import { connectionOf } from '../../support/handler-app.js';
import { type StoreKit } from '../../support/store-kit.js';
import { type FlowHandler, startInKit } from './flows.js';

const BYTES_PER_WRITE = 5_000_000;

/** Gives a running job the records of the steps `page 0`, `page 1` and so on. That is much quicker than running the steps. */
async function addPages(store: StepStore, ctx: JobContext, count: number, bytes: number): Promise<void> {
  const value = JSON.stringify('x'.repeat(bytes));
  const records = Array.from({ length: count }, (_, index): StepRecord => ({
    name: `page ${index}`,
    no: index + 2,
    kind: 'step',
    state: 'succeeded',
    value,
    tries: 0,
    failures: 0,
    compensates: false,
  }));
  while (records.length > 0)
    await store.write([
      { id: ctx.jobId, claimSeq: ctx.claimSeq, records: records.splice(0, BYTES_PER_WRITE / bytes) },
    ]);
}

export async function pages(ctx: JobContext, count: number, run: (name: string) => string): Promise<void> {
  for (let index = 0; index < count; index++) await ctx.step(`page ${index}`, () => run(`page ${index}`));
}

/** Starts a job that has `count` recorded pages and a sleep behind it, and goes on with `rest`. */
export async function startAfterPages(kit: StoreKit, count: number, bytes: number, rest: FlowHandler) {
  const first: FlowHandler = async (ctx) => {
    await addPages(connectionOf(flow.app).steps, ctx, count, bytes);
    await ctx.sleep('pause', '1m');
  };
  const flow = await startInKit(kit, first, { policy: { maxRetries: 0 } });
  await flow.tester.drain();
  flow.deploy(async (ctx, did) => {
    await pages(ctx, count, did);
    await ctx.sleep('pause', '1m');
    await rest(ctx, did);
  });
  return flow;
}
