/**
 * Checks and ends the waits of running jobs for `mongoSteps`. The worker saves a wait before it checks the wait, and a
 * sender saves its signal before it wakes jobs. All of these reads see every acknowledged write, so at least one of the
 * two finds the other.
 */
import type { ClientSession } from 'mongodb';
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import { IN_INBOX } from '../../../store/steps/inbox.js';
import { signalsToTake, type StoredSignal } from '../../../store/rules/waits.js';
import {
  BATCH_END,
  type OpenBranch,
  type OpenWaitsState,
  type SignalScope,
  type SourceSignals,
  type StepStore,
  type WaitCheck,
  type WaitEndings,
} from '../../../store/steps/step-store.js';
import { fewAtATime, findByIds } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { adoptInbox, findPosted, readPosted } from './inbox-waits.js';
import type { SignalCursors } from './signal-cursors.js';
import {
  batchesOf,
  type LogEntry,
  reaching,
  type SignalDocument,
  signalsOf,
  type StoredBranch,
} from './step-documents.js';
import { type SignalReader, takenSignals } from './taken-signals.js';
import { LargeValues, type LogWrite, readHeld, writeLogs, writeLogWithin } from './write-steps.js';

/** The read that all jobs of a call share takes this many signals, and two more for each name and key. */
const SHARED_SIGNALS = 1_000;
/** A read from a cursor names each of its signals in one command, which MongoDB limits to 16 MB. */
const MAX_CURSOR_SIGNALS = 50_000;

type ListedSignal = Pick<SignalDocument, '_id' | 'topic' | 'identity' | 'at'>;

/** A signal from an inbox has no `identity`, because the inbox remembers that it was read. */
type ReceivedSignal = { readonly payload: string; readonly identity?: string } | undefined;

/** The signals of one name and key that a job asks for. */
interface SignalRequest extends SignalScope {
  readonly job: SignalReader;
  readonly source: string;
  readonly topic: string;
  readonly sinceMs: number;
  readonly count: number;
}

export async function checkWaits(
  database: Database,
  cursors: SignalCursors,
  checks: readonly WaitCheck[],
): ReturnType<StepStore['checkWaits']> {
  const jobs = await readHeld(database, checks, {
    branches: 1,
    createdAt: 1,
    movedEntries: 1,
    'stepLog.took': 1,
  });
  // The time is taken before the signals are read, so that a timer does not win against an earlier signal that was missed.
  const { now } = database;
  const requests = checks.flatMap(({ id, signalsAhead, chain }): SignalRequest[] => {
    const stored = jobs.get(id);
    if (!stored || signalsAhead === undefined) return [];
    const job = { ...stored, chainId: chain?.id };
    return [...Map.groupBy(job.branches ?? [], sourceOf)].flatMap(([source, branches]) => {
      const [{ topic = '', sinceMs = 0, tenant, perTenant }] = branches as [StoredBranch];
      if (source === undefined) return [];
      return {
        job,
        source,
        topic,
        tenant,
        perTenant,
        sinceMs: (chain?.startedAtMs ?? job.createdAt.getTime()) - sinceMs,
        count: branches.length + signalsAhead,
      };
    });
  });
  const batchIds = [...jobs.values()].flatMap(({ branches = [] }) =>
    branches.flatMap(({ signal, key = '' }) => (signal === BATCH_END ? key : [])),
  );
  const [signals, posted, ends] = await Promise.all([
    findSignalsInOrder(database, cursors, requests),
    findPosted(database, checks, jobs),
    endsOf(database, batchIds),
  ]);
  const withInbox = new Set(checks.flatMap(({ id, inbox }) => (inbox ? id : [])));
  const stateOf = ({ _id, branches = [] }: JobDocument): OpenWaitsState => ({
    branches: branches.flatMap((stored): OpenBranch | OpenBranch[] => {
      const { step, branch, signal = '', key = '', until } = stored;
      const source = sourceOf(stored);
      const inInbox = withInbox.has(_id) ? [{ step, branch, source: IN_INBOX + signal }] : [];
      if (source !== undefined) return [{ step, branch, source }, ...inInbox];
      if (until && until > now) return { step, branch, dueInMs: until.getTime() - now.getTime() };
      const at = until ?? ends.get(key);
      return { step, branch, came: at && { at: at.getTime(), rank: 0 } };
    }),
    sources: new Map([...(signals.get(_id) ?? []), ...(posted.get(_id) ?? [])]),
  });
  return new Map([...jobs].map(([id, job]) => [id, stateOf(job)]));
}

export async function endWaits(
  database: Database,
  all: readonly WaitEndings[],
): ReturnType<StepStore['endWaits']> {
  const refs = all.flatMap(({ endings }) => endings.flatMap(({ signalRef }) => signalRef ?? []));
  const sentRefs = refs.filter((ref) => !isPosted(ref));
  const found = await findByIds(signalsOf(database), sentRefs, { projection: { payload: 1, identity: 1 } });
  const signals = new Map<string, ReceivedSignal>(found.map((signal) => [signal._id, signal]));
  const values = new Map<string, Map<string, string>>();
  const writeOf = ({ id, claimSeq, endings }: WaitEndings, large: LargeValues): LogWrite => {
    const results = new Map<string, string>();
    values.set(id, results);
    const entries = endings.flatMap(({ step, branch, signalRef, answerNo }): LogEntry[] => {
      const signal = signals.get(signalRef ?? '');
      if (signalRef !== undefined && !signal) return [];
      const value = `{"key":${JSON.stringify(branch)},"value":${signal?.payload ?? 'null'}}`;
      results.set(step, value);
      const amend = {
        state: 'succeeded',
        ...large.fieldsOf(id, value),
        answerNo,
        finishedAt: database.now,
      } as const;
      return [{ name: step, amend, took: signal?.identity }];
    });
    const unawait = [...results.keys()];
    return { id, claimSeq, entries, unawait, advances: unawait.some((step) => !step.startsWith('@')) };
  };
  const readInbox = async (job: WaitEndings, session: ClientSession): Promise<void> => {
    let inbox: string | undefined;
    for (const { step, signalRef: ref = '' } of job.endings.filter(({ signalRef }) => isPosted(signalRef))) {
      const signal = await readPosted(database, session, job, step, ref);
      signals.set(ref, signal);
      inbox ??= signal?.inbox;
    }
    if (inbox) await adoptInbox(database, session, job, inbox);
    const large = new LargeValues();
    if (!(await writeLogWithin(database, session, writeOf(job, large), large))) throw CLAIM_LOST;
  };
  const { readers = [], others = [] } = Object.groupBy(all, ({ endings }) =>
    endings.some(({ signalRef }) => isPosted(signalRef)) ? 'readers' : 'others',
  );
  const large = new LargeValues();
  const writes = others.map((job) => writeOf(job, large));
  const [unserved, verdicts] = await Promise.all([
    writeLogs(database, writes, large),
    fewAtATime(readers, (job) => inTransaction(database, job, (session) => readInbox(job, session))),
  ]);
  const [lost, skipped] = (['lost', 'skipped'] as const).map((verdict) => [
    ...unserved[verdict],
    ...readers.flatMap(({ id }, index) => (verdicts[index] === verdict ? id : [])),
  ]) as [string[], string[]];
  for (const id of [...lost, ...skipped]) values.delete(id);
  return { lost, skipped, values };
}

/** Throwing this error aborts the transaction of a job that has lost its claim. */
const CLAIM_LOST = new Error('The claim is lost.');

async function inTransaction(
  database: Database,
  claim: WaitEndings,
  work: (session: ClientSession) => Promise<void>,
): Promise<'lost' | 'skipped' | 'written'> {
  try {
    await database.transaction(work, LOCK_WAIT_MS, claim);
    return 'written';
  } catch (error) {
    if (error !== CLAIM_LOST && !isLockTimeout(error)) throw error;
    return error === CLAIM_LOST ? 'lost' : 'skipped';
  }
}

function isPosted(ref: string | undefined): boolean {
  return ref?.startsWith(IN_INBOX) === true;
}

function sourceOf({ signal, topic, sinceMs = 0, perTenant }: StoredBranch): string | undefined {
  return signal === undefined || signal === BATCH_END ? undefined : `${topic} ${sinceMs} ${perTenant}`;
}

async function endsOf(database: Database, ids: readonly string[]): Promise<Map<string, Date | undefined>> {
  const batches = await findByIds(batchesOf(database), ids, { projection: { end: 1 } });
  return new Map(batches.map(({ _id, end }) => [_id, end?.at]));
}

/**
 * Each cursor and each scope has its own read, so a job could see a signal and miss an earlier one of another source.
 * Such a job is read again, up to the latest signal of the first read. The next check finds the signals after that.
 */
async function findSignalsInOrder(
  database: Database,
  cursors: SignalCursors,
  requests: readonly SignalRequest[],
): ReturnType<typeof findSignals> {
  const startedMs = database.now.getTime();
  const readApart = [...Map.groupBy(requests, ({ job }) => job).values()]
    .filter(
      (own) =>
        own.length > 1 &&
        own.some((request) => cursors.has(request) || request.perTenant !== own[0]?.perTenant),
    )
    .flat();
  const found = await findSignals(database, cursors, requests);
  const again = readApart.filter(({ job }) => found.has(job._id));
  for (const [id, sources] of await findSignals(database, cursors, again)) {
    const lastTimes = [...(found.get(id)?.values() ?? [])].map(({ signals }) => signals.at(-1)?.at ?? 0);
    const untilMs = Math.max(startedMs, ...lastTimes);
    for (const [source, { signals: all, isCut }] of sources) {
      const signals = all.filter(({ at }) => at <= untilMs);
      if (signals.length > 0)
        found.get(id)?.set(source, { signals, isCut: isCut && signals.length === all.length });
    }
  }
  return found;
}

/** Returns the signals that each job can receive, by job id and source. Usually one read finds the signals of all jobs. */
async function findSignals(
  database: Database,
  cursors: SignalCursors,
  all: readonly SignalRequest[],
): Promise<Map<string, Map<string, SourceSignals>>> {
  const found = new Map<string, Map<string, SourceSignals>>();
  const add = ({ job, source }: SignalRequest, signals: SourceSignals): void => {
    if (signals.signals.length > 0)
      found.set(job._id, (found.get(job._id) ?? new Map<string, SourceSignals>()).set(source, signals));
  };
  const requests: SignalRequest[] = [];
  await fewAtATime(all, async (request) => {
    const signals = await findFromCursor(database, cursors, request);
    if (signals) add(request, signals);
    else requests.push(request);
  });
  const byScope = Map.groupBy(requests, ({ tenant = '', perTenant }) => `${perTenant} ${tenant}`);
  await fewAtATime([...byScope.values()], (group) => findShared(database, cursors, group, add));
  return found;
}

/** Finds the signals for requests that have the same scope, and no cursor. */
async function findShared(
  database: Database,
  cursors: SignalCursors,
  requests: readonly SignalRequest[],
  add: (request: SignalRequest, signals: SourceSignals) => void,
): Promise<void> {
  const [scope = {}] = requests;
  const topics = [...new Set(requests.map(({ topic }) => topic))];
  const sinceMs = requests.reduce((earliest, request) => Math.min(earliest, request.sinceMs), Infinity);
  const limit = SHARED_SIGNALS + 2 * topics.length;
  const shared = await listSignals(database, scope, topics, sinceMs, limit);
  const cutAt = shared[limit - 1]?.topic;
  const byTopic = Map.groupBy(await withOriginals(database, scope, shared), ({ topic }) => topic);
  const listedByTopic = Map.groupBy(shared, ({ topic }) => topic);
  const takenByJob = new Map<SignalReader, Set<string>>();
  for (const request of requests) {
    const { job, topic, sinceMs: fromMs, count } = request;
    let sent = byTopic.get(topic) ?? [];
    let isWhole = cutAt === undefined || topic < cutAt;
    if (isWhole && (sent.at(-1)?.at ?? -Infinity) < fromMs) continue;
    const taken = takenByJob.get(job) ?? (await takenSignals(database, job));
    takenByJob.set(job, taken);
    const take = (): SourceSignals => signalsToTake(sent, ({ at }) => at >= fromMs, taken, count);
    let listed = (listedByTopic.get(topic) ?? []).filter(({ at }) => at.getTime() >= fromMs);
    for (let max = count + taken.size; !isWhole && !take().isCut; max *= 4) {
      listed = await listSignals(database, scope, [topic], fromMs, max);
      isWhole = listed.length < max;
      sent = await withOriginals(
        database,
        scope,
        listed.filter(({ identity }) => !taken.has(identity)),
      );
    }
    cursors.advance(request, listed, taken);
    add(request, take());
  }
}

/** Returns `undefined` if the request has no valid cursor. */
async function findFromCursor(
  database: Database,
  cursors: SignalCursors,
  request: SignalRequest,
): Promise<SourceSignals | undefined> {
  const { job, topic, sinceMs, count } = request;
  const cursor = cursors.take(request);
  if (!cursor) return undefined;
  // The job may have received all signals of the previous read, and those come first.
  for (let max = 2 * count + 1; max <= MAX_CURSOR_SIGNALS; max *= 4) {
    const listed = await listSignals(database, request, [topic], cursor.at.getTime(), max);
    const [taken, isValid] = await Promise.all([
      takenSignals(database, job, listed),
      cursors.isValid(request, cursor),
    ]);
    // A job that was deleted and stored again has not received the cursor's own signal.
    if (!isValid || !taken.has(listed[0]?.identity ?? '')) break;
    const sent = await withOriginals(
      database,
      request,
      listed.filter(({ identity }) => !taken.has(identity)),
    );
    const signals = signalsToTake(sent, ({ at }) => at >= sinceMs, taken, count);
    if (listed.length === max && !signals.isCut) continue;
    cursors.advance(request, listed, taken, cursor);
    return signals;
  }
  return undefined;
}

/** For a job without a tenant, reads only the index, because the payloads may be large. */
function listSignals(
  database: Database,
  scope: SignalScope,
  topics: readonly string[],
  sinceMs: number,
  limit: number,
): Promise<ListedSignal[]> {
  const filter = { topic: { $in: topics }, at: { $gte: new Date(sinceMs) }, ...reaching(scope) };
  const order = { topic: 1, at: 1, _id: 1 } as const;
  const options = {
    projection: { ...order, identity: 1 },
    sort: order,
    hint: 'topic',
    limit,
    batchSize: limit,
  };
  return signalsOf(database).find(filter, options).toArray();
}

/** Adds when each signal was first sent. A signal that was sent before a job existed stays too early when it is repeated. */
async function withOriginals(
  database: Database,
  scope: SignalScope,
  signals: readonly ListedSignal[],
): Promise<(StoredSignal & { readonly topic: string })[]> {
  if (signals.length === 0) return [];
  const pipeline = [
    { $match: { identity: { $in: signals.map(({ identity }) => identity) }, ...reaching(scope) } },
    { $sort: { identity: 1, at: 1 } },
    { $group: { _id: '$identity', at: { $first: '$at' } } },
  ];
  const originals = await signalsOf(database)
    .aggregate<{ _id: string; at: Date }>(pipeline, { hint: 'identity', batchSize: signals.length + 1 })
    .toArray();
  const firstAt = new Map(originals.map(({ _id, at }) => [_id, at]));
  // A signal wins against a timer of the same millisecond. Signals of one millisecond keep the order of their ids.
  const momentOf = (at: Date) => ({ at: at.getTime(), rank: -1 });
  return signals.map(({ _id: ref, topic, identity, at }) => ({
    ref,
    topic,
    identity,
    ...momentOf(at),
    first: momentOf(firstAt.get(identity) ?? at),
  }));
}
