/** Declares what a run notes about its accounts. `cluster/accounts.ts` and `cluster/account-calls.ts` write it. */
import { type Span } from './history.js';

/** One event. The span lasts from its first call until a call, or the commit of that call, was answered. */
export interface Posting extends Span {
  readonly id: string;
  readonly account: string;
  /** The process that has sent the event at the first try, by `signalOrStart` and without a transaction. Its calls keep their order. */
  sender?: string;
  outcome: 'sent' | 'rolled back' | 'unknown';
  readonly isInTransaction: boolean;
  /** False for an event from `scheduler.signal`. */
  readonly startsJob: boolean;
  /** The step that handles the event has yet to fail its job. */
  willFailJob: boolean;
}

/** A handler has got this event from a wait, or the steps of a stopped job show that event. */
export interface Receipt {
  readonly eventId: string;
  readonly jobId: string;
  readonly wait: string;
  readonly atMs: number;
  /** The account and the tenant of the job. */
  readonly account: string;
  readonly tenant: string | undefined;
}

export interface AccountJob {
  readonly id: string;
  readonly account: string;
  readonly parentId: string | undefined;
  readonly createdMs: number;
  readonly isLive: boolean;
  readonly continuedAs: string | undefined;
  /** A job that was redriven has several endings. */
  readonly endings: { readonly status: string; readonly atMs: number; readonly claimSeq: string }[];
}

export class AccountHistory {
  readonly postings: Posting[] = [];
  readonly receipts: Receipt[] = [];
  /** Each call of a step that has finished the work for an event. */
  readonly handlings: { readonly eventId: string; readonly stepKey: string }[] = [];
  readonly jobs = new Map<string, AccountJob>();
  /** The jobs whose handler has called `ctx.continue`. */
  readonly continuingIds = new Set<string>();
  /** The account of each last step that has failed. */
  readonly failedCloses: string[] = [];
  readonly compensations: { readonly jobId: string; readonly atMs: number }[] = [];
  /** The times in which a handler used a slot. */
  readonly slots: (Span & { readonly node: string })[] = [];
  /** The moments at which a job was seen suspended at its wait, and not due. */
  readonly suspensions: { readonly account: string; readonly atMs: number }[] = [];
  /** The ids of jobs that one read has shown as holders of the same key. */
  readonly rivals: string[][] = [];
  /** The events that nothing was going to receive, before the operator helped. */
  stranded: readonly Posting[] = [];
}

/** Returns the lines of the timeline, each with its time. */
export function accountLines({ postings, receipts, jobs }: AccountHistory): (readonly [number, string])[] {
  const nameOf = (jobId: string): string => `${jobs.get(jobId)?.account}(${jobId.slice(-4)})`;
  const firstReceipts = Map.groupBy(receipts, ({ eventId, jobId, wait }) => `${eventId} ${jobId} ${wait}`);
  return [
    ...postings.map(
      ({ id, account, fromMs, toMs, outcome }) =>
        [fromMs, `${id} for ${account} → ${outcome} at ${toMs}`] as const,
    ),
    ...[...firstReceipts.values()].map(
      ([first]) =>
        [first!.atMs, `${nameOf(first!.jobId)} receives ${first!.eventId} in "${first!.wait}"`] as const,
    ),
    ...[...jobs.values()].flatMap(({ id, parentId, createdMs, endings }) => [
      [createdMs, `${nameOf(id)} ${parentId ? `continues ${nameOf(parentId)}` : 'is enqueued'}`] as const,
      ...endings.map(({ status, atMs }) => [atMs, `${nameOf(id)} has ended: ${status}`] as const),
    ]),
  ];
}

/** Names the rare things that have happened to the accounts. */
export function accountPaths({ postings, receipts, jobs, compensations }: AccountHistory): string[] {
  const endings = [...jobs.values()].flatMap((job) => job.endings.map((ending) => ({ job, ...ending })));
  // An event is left over if a job of its account ends between its call and its receipt.
  const leftOver = postings.flatMap(({ id, account, toMs }) => {
    const receivedMs = receipts.find(({ eventId }) => eventId === id)?.atMs ?? 0;
    return endings
      .filter(({ job, atMs }) => job.account === account && atMs > toMs && atMs < receivedMs)
      .map(
        ({ job, status }) =>
          `event left by a job that ${job.continuedAs && status === 'succeeded' ? 'continued' : status}`,
      );
  });
  return [...leftOver, ...(compensations.length > 0 ? ['account undone'] : [])];
}
