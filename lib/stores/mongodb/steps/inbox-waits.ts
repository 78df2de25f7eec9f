/**
 * Lets the waits of running jobs read the inboxes of their business keys, for waits.ts. A signal leaves its inbox in
 * the transaction that records it in the job, because otherwise a crash could lose the signal or give it to two jobs.
 */
import type { ClientSession } from 'mongodb';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { IN_INBOX } from '../../../store/steps/inbox.js';
import { BATCH_END, type SourceSignals, type WaitCheck } from '../../../store/steps/step-store.js';
import { fewAtATime } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { type InboxDocument, inboxesOf, NEWEST_FIRST, OLDEST_FIRST, reaching } from './step-documents.js';

type Listed = Pick<InboxDocument, '_id' | 'signal' | 'at'>;

/** Returns the unread signals that each job waits for, by job id and source. Jobs whose inboxes are empty share one read. */
export async function findPosted(
  database: Database,
  checks: readonly WaitCheck[],
  jobs: ReadonlyMap<string, JobDocument>,
): Promise<Map<string, Map<string, SourceSignals>>> {
  const requests = checks.flatMap(({ id, inbox, signalsAhead }) => {
    const waits = jobs
      .get(id)
      ?.branches?.filter(({ signal }) => signal !== undefined && signal !== BATCH_END);
    return inbox && signalsAhead !== undefined && waits?.length ? { id, inbox, waits, signalsAhead } : [];
  });
  if (requests.length === 0) return new Map();
  // MongoDB 7.0 rejects a hint for `distinct`. Without one, the server still reads only one entry of the index for each inbox.
  const filter = { unread: { $in: requests.map(({ inbox }) => inbox) } };
  const filled = new Set(await inboxesOf(database).distinct('unread', filter));
  const found = await fewAtATime(
    requests.filter(({ inbox }) => filled.has(inbox)),
    async ({ id, inbox: unread, waits, signalsAhead }) => {
      const limit = waits.length + signalsAhead;
      const scope = reaching({ tenant: waits[0]?.tenant, perTenant: true });
      const options = { projection: { signal: 1, at: 1 }, sort: OLDEST_FIRST, hint: 'unread', limit };
      const list = ($in: string[]): Promise<Listed[]> =>
        inboxesOf(database)
          .find({ unread, signal: { $in }, ...scope }, { ...options, batchSize: limit })
          .toArray();
      const names = [...new Set(waits.map(({ signal = '' }) => signal))];
      // One read keeps the order of different signals. If it is full, a frequent signal must not hide the others.
      const all = await list(names);
      const isCut = all.length === limit;
      const sources = new Map<string, SourceSignals>();
      for (const name of names) {
        const own =
          isCut && names.length > 1 ? await list([name]) : all.filter(({ signal }) => signal === name);
        // A signal wins against a timer of the same millisecond.
        const signals = own.map(({ _id, at }, index) => {
          const position = all.findIndex((one) => one._id === _id);
          const rank = (position < 0 ? limit + index : position) - 2 * limit;
          return { ref: IN_INBOX + _id, identity: _id, at: at.getTime(), rank };
        });
        if (own.length > 0) sources.set(IN_INBOX + name, { signals, isCut: own.length === limit });
      }
      return [id, sources] as const;
    },
  );
  return new Map(found);
}

/** Marks a signal as read by a wait of the job, and returns its payload. Returns undefined if another wait has read it. */
export async function readPosted(
  database: Database,
  session: ClientSession,
  { id: jobId }: ClaimRef,
  step: string,
  ref: string,
): Promise<Pick<InboxDocument, 'payload' | 'inbox'> | undefined> {
  const signal = await inboxesOf(database).findOneAndUpdate(
    { _id: ref.slice(IN_INBOX.length), $or: [{ unread: { $exists: true } }, { jobId, step }] },
    {
      $set: { jobId, step },
      $unset: { unread: true, active: true, isNew: true, offered: true },
    },
    { projection: { payload: 1, inbox: 1 }, session },
  );
  return signal ?? undefined;
}

/** Makes a job that has read from an inbox responsible for the signals that are left, even if they were set aside. */
export async function adoptInbox(
  database: Database,
  session: ClientSession,
  { id: jobId }: ClaimRef,
  inbox: string,
): Promise<void> {
  const options = { projection: { jobId: 1, active: 1 }, sort: NEWEST_FIRST, hint: 'unread', session };
  const newest = await inboxesOf(database).findOne({ unread: inbox }, options);
  if (!newest || (newest.active && newest.jobId === jobId)) return;
  const update = { $set: { jobId, active: inbox } };
  await inboxesOf(database).updateOne({ _id: newest._id }, update, { session });
}
