/** Checks that the workflows of the accounts get every event once and in order, across all jobs of a key. */
import { type AccountHistory, type AccountJob, type Posting, type Receipt } from '../account-history.js';
import { tenantOf } from '../cluster/accounts.js';
import { problem, type Rules } from './facts.js';
import { duplicatesIn } from './lists.js';

/** In a healthy cluster, a signal wakes its job within this time. */
const MAX_WAKE_MS = 500;

export const ACCOUNT_RULES: Rules = {
  *'an event is received by one wait, and handled by one step, unless a redrive follows an undo'({
    history: { accounts, committed = [] },
  }) {
    const returned = new Set(
      accounts.receipts
        .filter(({ jobId }) => wasUndoneAndRedriven(accounts, jobId))
        .map(({ eventId }) => eventId),
    );
    for (const [id, receipts] of Map.groupBy(accounts.receipts, ({ eventId }) => eventId)) {
      const waits = new Set(receipts.map(({ jobId, wait }) => `${wait} of ${jobId}`));
      if (waits.size > 1 && !returned.has(id))
        yield problem(`${id} was received by ${[...waits].join(' and ')}.`);
    }
    for (const [id, handlings] of Map.groupBy(accounts.handlings, ({ eventId }) => eventId))
      if (new Set(handlings.map(({ stepKey }) => stepKey)).size > 1 && !returned.has(id))
        yield problem(`${id} was handled under two idempotency keys.`);
    for (const write of duplicatesIn(committed.filter((each) => each.startsWith('event '))))
      if (!returned.has(write.slice('event '.length)))
        yield problem(`The step of ${write} was committed twice.`);
  },

  *'an event reaches only its own account and tenant, and not after a rollback'({ history, workload }) {
    const { receipts, postings } = history.accounts;
    for (const { eventId, account, tenant } of receipts) {
      const posting = postings.find(({ id }) => id === eventId)!;
      if (posting.outcome === 'rolled back') yield problem(`${eventId} was rolled back, but received.`);
      if (posting.account !== account || (workload.settings.hasTenants && tenant !== tenantOf(account)))
        yield problem(`${eventId} of ${posting.account} was received by ${account}, as ${tenant}.`);
    }
  },

  *'the events of an account are received in the order of their calls'({ history: { accounts } }) {
    const received = accounts.postings.flatMap((posting) => {
      const receipt = firstReceiptOf(accounts, posting);
      return receipt ? { posting, receipt } : [];
    });
    for (const [index, later] of received.entries())
      for (const { posting, receipt } of received.slice(0, index)) {
        const isSameSender = posting.sender !== undefined && posting.sender === later.posting.sender;
        const isEarlier = isSameSender || posting.toMs < later.posting.fromMs;
        if (posting.account === later.posting.account && isEarlier && isBefore(later.receipt, receipt))
          yield problem(`${later.posting.id} has overtaken ${posting.id}.`);
      }
  },

  *'every event is received, and needs an operator only after a failure or a cancel'({ history }) {
    const { accounts } = history;
    for (const { id } of accounts.stranded) yield problem(`No job was started or woken for ${id}.`);
    for (const { id } of unreadOf(accounts)) yield problem(`${id} was lost.`);
    for (const { id, isLive, endings } of accounts.jobs.values())
      if (isLive || endings.at(-1)?.status === 'failed') yield problem(`The job ${id} did not finish.`);
  },

  *'a received event is handled, unless its job was canceled'({ history }) {
    const { receipts, handlings, jobs } = history.accounts;
    for (const { eventId, jobId, atMs } of receipts) {
      const isHandled =
        history.committed?.includes(`event ${eventId}`) ?? handlings.some((each) => each.eventId === eventId);
      const endings = jobs.get(jobId)?.endings ?? [];
      // A redrive returns the events of undone steps, and a later job that is then canceled may take them.
      const wasPassedOn = receipts.some((other) => other.eventId === eventId && other.jobId !== jobId);
      if (!isHandled && endings.at(-1)?.status === 'succeeded' && !wasPassedOn)
        yield problem(`${jobId} has received ${eventId} at ${atMs}, and succeeded without handling it.`);
    }
  },

  *'an event wakes the job that waits for it'(facts) {
    const { accounts } = facts.history;
    for (const posting of facts.isVirtual ? accounts.postings : []) {
      const receivedMs = firstReceiptOf(accounts, posting)?.atMs ?? Infinity;
      const late = accounts.suspensions.find(
        ({ account, atMs }) =>
          account === posting.account && atMs > posting.toMs + MAX_WAKE_MS && atMs < receivedMs,
      );
      if (late && facts.isCalm(posting.fromMs, late.atMs))
        yield problem(`${posting.id} was sent at ${posting.toMs}, but its job still waited at ${late.atMs}.`);
    }
  },

  *'a job that continues has one successor, which is stored with its success'({ history, isVirtual }) {
    const { jobs, continuingIds } = history.accounts;
    for (const { id, endings, continuedAs } of jobs.values()) {
      const successors = [...jobs.values()].filter(({ parentId }) => parentId === id);
      const ending = endings.at(-1);
      // An undo deletes the steps, so the job need not reach `ctx.continue` again after its redrive.
      const mustContinue = ending?.status === 'succeeded' && continuingIds.has(id) && endings.length === 1;
      const expected = ending?.status === 'succeeded' && continuedAs ? [continuedAs] : [];
      if (successors.map((each) => each.id).join() !== expected.join() || (mustContinue && !continuedAs))
        yield problem(`${id} has ${ending?.status} and has ${successors.length} successors.`);
      if (isVirtual && successors.some(({ createdMs }) => createdMs !== ending?.atMs))
        yield problem(`The key was free between ${id} and its successor.`);
    }
  },

  *'the key of an account never has two live jobs'({ history }) {
    for (const ids of history.accounts.rivals) yield problem(`${ids.join(' and ')} were live together.`);
  },
};

/** Lists the events that were sent, and that no wait has received. */
export function unreadOf(accounts: AccountHistory): Posting[] {
  return accounts.postings.filter((each) => each.outcome === 'sent' && !firstReceiptOf(accounts, each));
}

/** Lists the unread events for which Ratchet must start or wake a job by itself. */
export function strandedOf(accounts: AccountHistory): Posting[] {
  return unreadOf(accounts).filter(({ account, fromMs, toMs, isInTransaction, startsJob }) => {
    const jobs = [...accounts.jobs.values()].filter((job) => job.account === account);
    const endings = jobs.flatMap((job) => job.endings.map((ending) => ({ job, ...ending })));
    const successMs = Math.max(0, ...endings.map(({ status, atMs }) => (status === 'succeeded' ? atMs : 0)));
    return !endings.some(({ job, status, atMs }) => {
      const stopMs = stopMsOf(accounts, job, atMs);
      // A later job cannot read an event whose transaction is still open.
      const isLast = atMs >= successMs || (isInTransaction && stopMs <= toMs);
      return status !== 'succeeded' && (stopMs >= fromMs || !startsJob) && isLast;
    });
  });
}

function wasUndoneAndRedriven({ compensations, jobs }: AccountHistory, id: string): boolean {
  return compensations.some(({ jobId }) => jobId === id) && (jobs.get(id)?.endings.length ?? 0) > 1;
}

/** Returns the last moment at which the failure or cancel with this end can have begun. */
function stopMsOf({ compensations }: AccountHistory, { id, endings }: AccountJob, endMs: number): number {
  const sinceMs = endings.findLast(({ atMs }) => atMs < endMs)?.atMs ?? 0;
  const first = compensations.find(({ jobId, atMs }) => jobId === id && atMs > sinceMs);
  return Math.min(endMs, first?.atMs ?? Infinity);
}

function firstReceiptOf({ receipts }: AccountHistory, { id }: Posting): Receipt | undefined {
  return receipts.filter(({ eventId }) => eventId === id).sort((one, other) => one.atMs - other.atMs)[0];
}

function isBefore(one: Receipt, other: Receipt): boolean {
  if (one.atMs !== other.atMs) return one.atMs < other.atMs;
  return one.jobId === other.jobId && one.wait.localeCompare(other.wait, 'en', { numeric: true }) < 0;
}
