/**
 * Appends signals to the inboxes of business keys (store/steps/inbox.ts), and checks those inboxes, for `mongoSteps`.
 * inbox-waits.ts reads them. Every write names the state that it expects, because a job may read the signal meanwhile.
 */
import type { AnyBulkWriteOperation, ClientSession } from 'mongodb';
import {
  backlogOf,
  INBOX_PAGE,
  type InboxChange,
  type InboxesToCheck,
  inboxOf,
  type InboxSignal,
  type UnheldInbox,
} from '../../../store/steps/inbox.js';
import type { CheckedInboxes } from '../../../store/steps/step-store.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { newId } from '../../../support/randomness.js';
import { fewAtATime, tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { CODE } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { fenceOf, HEAD } from '../jobs/job-document.js';
import { requireFittingSignal, wakeJobs } from './signals.js';
import { type InboxDocument, inboxesOf, NEWEST_FIRST, OLDEST_FIRST } from './step-documents.js';

const { branches: _, ...HEAD_WITH_BRANCHES } = HEAD;

/**
 * Without `session`, the write still gets a transaction. A single command would wait for an open transaction that has
 * sent the same signal, and a few such commands stall all writes of the server.
 */
export async function post(
  database: Database,
  { to, identity: _id, ...signal }: InboxSignal,
  session?: ClientSession,
): Promise<string | undefined> {
  requireFittingSignal({ name: signal.signal, payload: signal.payload + signal.start });
  const { name, businessKey, tenant } = signal;
  const holder = await database.jobs.findOne(
    { heldKey: { $exists: true, $eq: businessKey }, name },
    { projection: { tenant: 1, undo: 1 }, session },
  );
  const job =
    holder && (to === 'holder' ? holder.tenant === tenant : holder._id === to.id) ? holder : undefined;
  const id = job?._id ?? (to === 'holder' || to.orNothing ? undefined : to.id);
  if (id === undefined)
    return (await inboxesOf(database).findOne({ _id }, { projection: { jobId: 1 }, session }))?.jobId;
  const inbox = inboxOf(name, businessKey);
  const fields = { ...signal, unread: inbox, active: inbox, isNew: true, no: newId(), jobId: readerId(job) };
  const document = {
    $mergeObjects: [{ $literal: { _id, inbox, ...fields } }, { at: database.clock.expression }],
  };
  // The time is the server's own, so that it orders the signals of all senders. A repeat changes nothing.
  const update = [{ $replaceWith: { $cond: ['$at', '$$ROOT', document] } }];
  const write = (inside: ClientSession) =>
    inboxesOf(database).updateOne({ _id }, update, { upsert: true, session: inside });
  await (session ? write(session) : database.transaction(write));
  return id;
}

type Newest = Pick<InboxDocument, '_id' | 'inbox' | 'name' | 'businessKey' | 'jobId' | 'offered'>;

export async function checkInboxes(database: Database, which: InboxesToCheck): Promise<CheckedInboxes> {
  const page = 'inboxes' in which ? [] : await readPage(database, which.after);
  const next = page[INBOX_PAGE - 1];
  const inboxes = 'inboxes' in which ? which.inboxes : [...new Set(page)];
  const all = inboxes.length === 0 ? [] : await readNewest(database, inboxes);
  if (all.length === 0) return { streams: [], again: undefined, unheld: [], next };
  // The signals are read before the waits. A job that begins to wait after the second read then finds the signals itself.
  const news = await inboxesOf(database)
    .find({ isNew: true, inbox: { $in: inboxes } }, { projection: { inbox: 1, signal: 1 }, hint: 'isNew' })
    .toArray();
  const jobs = await database.jobs
    .find(
      { heldKey: { $exists: true, $in: all.map((one) => one.businessKey) } },
      { projection: HEAD_WITH_BRANCHES },
    )
    .toArray();
  const holders = new Map(jobs.map((job) => [inboxOf(job.name, job.heldKey ?? ''), job]));
  const waiting = new Set(
    news.flatMap(({ inbox, signal }) => {
      const holder = holders.get(inbox);
      return holder?.branches?.some((branch) => branch.signal === signal) ? holder : [];
    }),
  );
  const { streams, locked } = await wakeJobs(database, [...waiting]);
  const known = news.filter(
    ({ inbox }) => holders.has(inbox) && !locked.includes(holders.get(inbox)?._id ?? ''),
  );
  const writes = all.flatMap(({ _id, inbox, jobId: before }): AnyBulkWriteOperation<InboxDocument>[] => {
    const jobId = readerId(holders.get(inbox));
    const update = { $set: { jobId } };
    return jobId && jobId !== before ? [{ updateOne: { filter: { _id, active: inbox }, update } }] : [];
  });
  if (known.length > 0)
    writes.push({
      updateMany: {
        filter: { _id: { $in: known.map(({ _id }) => _id) } },
        update: { $unset: { isNew: true } },
      },
    });
  await writeBriefly(database, writes);
  const unheld = await fewAtATime(
    all.filter(({ inbox }) => !holders.has(inbox)),
    (newest) => readUnheld(database, newest),
  );
  return { streams, again: locked.length > 0 ? 'soon' : undefined, unheld: unheld.flat(), next };
}

export async function changeInbox(database: Database, change: InboxChange): Promise<'missed' | undefined> {
  const { inbox: active, offered } = change;
  if ('redrivenId' in change) {
    if (change.forgotten) await unreadAgain(database, active, { id: change.redrivenId, ...change.forgotten });
    const update = { $set: { jobId: change.redrivenId, active, offered } };
    const options = { projection: { _id: 1 }, sort: NEWEST_FIRST, hint: 'unread' };
    const newest = await inboxesOf(database).findOne({ unread: active }, options);
    if (newest) await inboxesOf(database).updateOne({ _id: newest._id, unread: active }, update);
    return undefined;
  }
  const { newest: _id } = change;
  if ('startedId' in change) {
    const update = { $set: { jobId: change.startedId, offered } };
    await writeBriefly(database, [{ updateOne: { filter: { _id, active }, update } }]);
    const stored = await inboxesOf(database).findOne({ _id }, { projection: { active: 1, offered: 1 } });
    return stored && (!stored.active || stored.offered === offered) ? undefined : 'missed';
  }
  const newest = await inboxesOf(database).findOne({ _id, active }, { projection: OLDEST_FIRST });
  if (!newest) return undefined;
  const absent = { $exists: false };
  const unchanged = { _id, jobId: change.jobId ?? absent, offered: offered ?? absent };
  const filter = {
    active,
    $or: [{ at: { $lt: newest.at } }, { at: newest.at, no: { $lt: newest.no } }, unchanged],
  };
  await writeBriefly(database, [
    { updateMany: { filter, update: { $unset: { active: true, isNew: true } } } },
  ]);
  return undefined;
}

/** Deletes the signals from before `before` that have been read, or that were set aside and have no live job. */
export async function deleteOldPosts(
  database: Database,
  before: Date,
  after = '',
): Promise<string | undefined> {
  const filter = { _id: { $gt: after }, at: { $lt: before }, active: { $exists: false } };
  const options = { projection: { unread: 1, businessKey: 1 }, sort: { _id: 1 }, limit: INBOX_PAGE } as const;
  const old = await inboxesOf(database).find(filter, options).toArray();
  const keys = old.flatMap(({ unread, businessKey }) => (unread ? businessKey : []));
  const held = new Set(await database.jobs.distinct('heldKey', { heldKey: { $exists: true, $in: keys } }));
  const ids = old.flatMap(({ _id, unread, businessKey }) => (unread && held.has(businessKey) ? [] : _id));
  if (ids.length > 0) await inboxesOf(database).deleteMany({ ...filter, _id: { $in: ids } });
  return old[INBOX_PAGE - 1]?._id;
}

/** The rescue of the claim aborts the transaction, so a frozen node cannot return a signal that has been read again. */
async function unreadAgain(
  database: Database,
  inbox: string,
  { steps, ...claim }: ClaimRef & { readonly steps: readonly string[] },
): Promise<void> {
  const filter = { jobId: claim.id, step: { $exists: true, $in: steps } };
  if (!(await inboxesOf(database).findOne(filter, { projection: { _id: 1 } }))) return;
  const update = { $set: { unread: inbox, active: inbox }, $unset: { step: true } } as const;
  const write = async (session: ClientSession): Promise<void> => {
    if (await database.jobs.findOne(fenceOf(claim), { projection: { _id: 1 }, session }))
      await inboxesOf(database).updateMany(filter, update, { session });
  };
  await database.transaction(write, undefined, claim);
}

async function readPage(database: Database, after = ''): Promise<string[]> {
  const options = {
    projection: { _id: 0, active: 1 },
    hint: 'active',
    limit: INBOX_PAGE,
    batchSize: INBOX_PAGE,
  };
  const found = await inboxesOf(database)
    .find({ active: { $exists: true, $gt: after } }, { ...options, sort: { active: 1 } })
    .toArray();
  return found.flatMap(({ active }) => active ?? []);
}

/** In this form, the server reads only one index entry for each inbox. */
function readNewest(database: Database, inboxes: readonly string[]): Promise<Newest[]> {
  const pipeline = [
    { $match: { active: { $in: inboxes } } },
    { $sort: { active: -1, ...NEWEST_FIRST } },
    { $group: { _id: '$active', signal: { $first: '$$ROOT' } } },
    { $replaceWith: '$signal' },
    { $project: { inbox: 1, name: 1, businessKey: 1, jobId: 1, offered: 1 } },
  ];
  return inboxesOf(database).aggregate<Newest>(pipeline, { hint: 'active' }).toArray();
}

async function readUnheld(database: Database, { _id, ...newest }: Newest): Promise<UnheldInbox[]> {
  const options = { projection: { _id: 1 }, sort: OLDEST_FIRST, hint: 'unread', limit: INBOX_PAGE };
  const [signal, unread] = await Promise.all([
    inboxesOf(database).findOne({ _id }, { projection: { start: 1 } }),
    inboxesOf(database).find({ unread: newest.inbox }, options).toArray(),
  ]);
  if (!signal) return [];
  const backlog = backlogOf(unread[0]?._id ?? '', unread.length);
  return [
    { ...newest, jobId: newest.jobId, offered: newest.offered, newest: _id, start: signal.start, backlog },
  ];
}

/** A write that a reader's transaction has held up is made again by a later check. */
async function writeBriefly(
  database: Database,
  writes: AnyBulkWriteOperation<InboxDocument>[],
): Promise<void> {
  if (writes.length === 0) return;
  await tolerate(
    CODE.timeLimit,
    inboxesOf(database).bulkWrite(writes, { maxTimeMS: LOCK_WAIT_MS + INBOX_PAGE }),
  );
}

/** A job that is being undone reads no more signals. */
function readerId(job: Pick<JobDocument, '_id' | 'undo'> | undefined): string | undefined {
  return job?.undo === 'begun' ? undefined : job?._id;
}
