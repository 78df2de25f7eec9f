/**
 * Helpers for the contract tests about steps. They write step results, waits, signals and batches to the store, as a
 * worker would.
 */
import { uuidv7 } from 'uuidv7';
import { childId, newBatchId } from '../../../../jobs/definition/batches.js';
import type { ClaimedJob, ClaimRef } from '../../../../store/queue/exchange.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import {
  BATCH_END,
  type NewBatch,
  type NewSignal,
  type OpenWaitsState,
  type RecordsFingerprint,
  type SentSignal,
  type StepRecord,
  type StepWrite,
  type Unserved,
  type WaitBranch,
} from '../../../../store/steps/step-store.js';
import { keyOf } from '../jobs/bench.js';
import { JOB_NAME, type Scene } from '../scene.js';
import { required } from '../subject.js';

export const FAILED = { outcome: 'failed', error: 'no' } as const;
/** Fails a job without starting its undo. */
export const FINAL = { ...FAILED, steps: 'final' } as const;
export const CHARGE = step('charge', 1, { compensates: true, value: '7' });
export const ALL_SERVED: Unserved = { lost: [], skipped: [] };

/** Builds the record of a step. By default, the step has succeeded. */
export function step(name: string, no: number, overrides: Partial<StepRecord> = {}): StepRecord {
  return {
    name,
    no,
    kind: 'step',
    state: 'succeeded',
    tries: 0,
    failures: 0,
    compensates: false,
    ...overrides,
  };
}

export function write({ steps }: Scene, job: ClaimRef, parts: Partial<StepWrite>): Promise<Unserved> {
  return steps.write([{ ...keyOf(job), records: [], ...parts }]);
}

/** Loads a job's step records as a worker does, and sorts them by name. */
export async function recordsOf({ steps }: Scene, job: ClaimRef): Promise<readonly StepRecord[]> {
  const loaded = required((await steps.load([keyOf(job)])).get(job.id), 'a claim that is held');
  const records = loaded === 'large' ? await pagesOf({ steps }, job) : loaded;
  return records.toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

export async function pagesOf(
  { steps }: Pick<Scene, 'steps'>,
  job: ClaimRef,
  known?: RecordsFingerprint,
): Promise<StepRecord[]> {
  const records: StepRecord[] = [];
  let after: string | undefined;
  do {
    const page = required(await steps.loadPage(keyOf(job), after, known), 'a claim that is held');
    records.push(...page.records);
    after = page.next;
  } while (after !== undefined);
  return records;
}

/** Releases a claim and claims the job again, so that the first claim is stale. */
export async function reclaim(scene: Scene, job: ClaimRef): Promise<ClaimedJob> {
  await scene.node.settle(job, { outcome: 'released' });
  return scene.claimNext();
}

type Branch = Omit<WaitBranch, 'step'>;

export const PAID: Branch = { branch: 'paid', signal: 'paid', key: 'order-1', sinceMs: 0 };

/** Builds the signal that a job receives when it waits for `PAID`. */
export function paid(overrides: Partial<NewSignal> = {}): NewSignal {
  return { name: 'paid', key: 'order-1', id: uuidv7(), payload: '{"cents":5}', ...overrides };
}

export function openWait(
  scene: Scene,
  job: ClaimRef,
  branches: readonly Branch[],
  name = 'wait',
  no = 1,
): Promise<Unserved> {
  return write(scene, job, {
    records: [step(name, no, { kind: 'wait', state: 'open' })],
    waits: branches.map((branch) => ({ step: name, ...branch })),
  });
}

/** Tells the store that the job's handler is suspended until a signal or timer wakes it, as a worker would. */
export async function suspendAtWait({ node }: Scene, job: ClaimRef): Promise<void> {
  await node.settle(job, { outcome: 'snoozed', steps: 'waits' });
}

/**
 * Inserts a job, claims it, and suspends it until one of `branches` (signals or timers) occurs. Call this only while no
 * other job is due.
 */
export async function jobAtWait(scene: Scene, ...branches: Branch[]): Promise<ClaimedJob> {
  const job = await scene.node.claimOne();
  await openWait(scene, job, branches);
  await suspendAtWait(scene, job);
  return job;
}

export async function waitsOf({ steps }: Scene, job: ClaimRef, signalsAhead = 10): Promise<OpenWaitsState> {
  return required(
    (await steps.checkWaits([{ ...keyOf(job), signalsAhead }])).get(job.id),
    'a claim that is held',
  );
}

/**
 * Returns the signals that have arrived for a job. The job must still be claimed, and must have exactly one unfinished
 * wait for a signal.
 */
export async function signalsOf(scene: Scene, job: ClaimRef): Promise<readonly SentSignal[]> {
  const { branches, sources } = await waitsOf(scene, job);
  const source = branches.find((branch) => branch.source !== undefined)?.source;
  return sources.get(required(source, 'a branch with a source'))?.signals ?? [];
}

/**
 * Delivers `signal` to a job that is waiting for it. Returns the parsed value that the store recorded as the result of
 * the wait.
 */
export async function take(
  { steps }: Scene,
  job: ClaimRef,
  signal: SentSignal | undefined,
  name = 'wait',
): Promise<unknown> {
  const ending = { step: name, branch: PAID.branch, signalRef: required(signal, 'a signal').ref };
  const { values } = await steps.endWaits([{ ...keyOf(job), endings: [ending] }]);
  return parsed(values.get(job.id)?.get(name));
}

/** Parses stored JSON. The cases compare parsed values, because a store may change the white space in JSON. */
export function parsed(text: string | undefined): unknown {
  return text === undefined ? undefined : JSON.parse(text);
}

export async function endNext({ node, claimNext }: Scene, outcome: 'succeeded' | 'failed'): Promise<string> {
  const job = await claimNext();
  await node.settle(job, outcome === 'failed' ? FAILED : { outcome });
  return job.id;
}

export function newBatch(overrides: Partial<NewBatch> = {}): NewBatch {
  return {
    id: newBatchId(),
    name: JOB_NAME,
    parentId: undefined,
    maxFailures: 0,
    failsFast: false,
    ...overrides,
  };
}

export function batchJobs(
  { node }: Scene,
  id: string,
  from: number,
  count: number,
  overrides: Partial<NewJob> = {},
): NewJob[] {
  return Array.from({ length: count }, (_, at) =>
    node.job({ id: childId(id, from + at), batch: { id, index: from + at }, ...overrides }),
  );
}

/** Inserts the children of a running job as `ctx.all` does, and suspends the parent until the children have ended. */
export async function awaitChildren(
  scene: Scene,
  parent: ClaimRef,
  count: number,
  overrides: Partial<NewJob> = {},
): Promise<{ readonly batchId: string; readonly children: readonly NewJob[] }> {
  const batch = newBatch({ parentId: parent.id });
  const record = step('all', 1, {
    kind: 'batch',
    state: 'open',
    value: JSON.stringify({ batchId: batch.id }),
  });
  await write(scene, parent, { records: [record], undo: 'owed' });
  await scene.steps.openBatch(batch);
  const children = batchJobs(scene, batch.id, 0, count, { parent: keyOf(parent), ...overrides });
  await scene.jobs.insert(children);
  await scene.steps.closeBatch(batch.id, 'sent');
  await openWait(scene, parent, [{ branch: 'batch', signal: BATCH_END, key: batch.id }], '@end all', 2);
  await suspendAtWait(scene, parent);
  return { batchId: batch.id, children };
}
