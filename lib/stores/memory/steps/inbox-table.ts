/**
 * Holds the inboxes of business keys (store/steps/inbox.ts) for the memory store. `MemorySteps` calls this class, which
 * keeps the rules that `StepStore` states for `post`, `checkInboxes` and `endWaits`.
 */
import { reaches } from '../../../store/rules/waits.js';
import {
  backlogOf,
  IN_INBOX,
  INBOX_PAGE,
  type InboxChange,
  inboxOf,
  type InboxSignal,
  type UnheldInbox,
} from '../../../store/steps/inbox.js';
import type { Moment, SourceSignals, WaitBranch } from '../../../store/steps/step-store.js';
import { realTime } from '../../../support/timing/clock.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

export interface PostedSignal extends Omit<InboxSignal, 'to'>, Moment {
  readonly inbox: string;
  state: 'new' | 'known' | 'aside' | 'read';
  jobId: string | undefined;
  offered?: string | undefined;
  /** The wait that has read the signal. */
  step?: string;
}

export class InboxTable {
  readonly #byIdentity = new Map<string, PostedSignal>();
  /** The unread signals of each inbox, oldest first. */
  readonly #unread = new Map<string, PostedSignal[]>();

  constructor(private readonly jobs: JobTable) {}

  /** The inboxes whose unread signals are not all set aside. */
  get active(): string[] {
    return [...this.#unread].flatMap(([inbox, signals]) => (signals.some(isActive) ? inbox : []));
  }

  holderOf({ name, businessKey }: Pick<InboxSignal, 'name' | 'businessKey'>): MemoryJob | undefined {
    const job = this.jobs.holderOf(businessKey);
    return job?.job.name === name ? job : undefined;
  }

  post({ to, ...signal }: InboxSignal, now: Date): string | undefined {
    const holder = this.holderOf(signal);
    const isMeant = to === 'holder' ? holder?.tenant === signal.tenant : holder?.id === to.id;
    const job = isMeant ? holder : undefined;
    const original = this.#byIdentity.get(signal.identity);
    const id = job?.id ?? original?.jobId ?? (to === 'holder' || to.orNothing ? undefined : to.id);
    if (original || id === undefined) return id;
    const inbox = inboxOf(signal.name, signal.businessKey);
    const moment = { at: now.getTime(), rank: realTime.monotonicMs() };
    const posted: PostedSignal = { ...signal, ...moment, inbox, state: 'new', jobId: readerId(job) };
    this.#byIdentity.set(signal.identity, posted);
    this.#unread.getOrInsert(inbox, []).push(posted);
    return id;
  }

  signalsFor(inbox: string, { signal, tenant }: WaitBranch, max: number): SourceSignals {
    const signals = (this.#unread.get(inbox) ?? [])
      .values()
      .filter((one) => one.signal === signal && reaches(one, { tenant, perTenant: true }))
      .take(max)
      .map(({ identity, at, rank }) => ({ ref: IN_INBOX + identity, identity, at, rank }))
      .toArray();
    return { signals, isCut: signals.length === max };
  }

  /** Returns the signal, unless another wait has read it. */
  read(ref: string, { id }: MemoryJob, step: string): PostedSignal | undefined {
    const signal = this.#byIdentity.get(ref.slice(IN_INBOX.length));
    if (!signal) return undefined;
    if (signal.state === 'read') return signal.jobId === id && signal.step === step ? signal : undefined;
    Object.assign(signal, { state: 'read', jobId: id, step });
    const unread = this.#unread.get(signal.inbox) ?? [];
    unread.splice(unread.indexOf(signal), 1);
    const newest = unread.at(-1);
    if (!newest) this.#unread.delete(signal.inbox);
    else adopt(newest, id);
    return signal;
  }

  /** Returns the job to wake, or else the inbox if its key has no live job. */
  check(inbox: string): { readonly wakes?: MemoryJob | undefined; readonly unheld?: UnheldInbox } {
    const unread = this.#unread.get(inbox) ?? [];
    const newest = unread.findLast(isActive);
    if (!newest) return {};
    const holder = this.holderOf(newest);
    if (!holder) {
      const { name, businessKey, start, identity, jobId, offered } = newest;
      const backlog = backlogOf(unread[0]?.identity ?? '', Math.min(unread.length, INBOX_PAGE));
      return { unheld: { inbox, name, businessKey, start, newest: identity, jobId, backlog, offered } };
    }
    const news = unread.filter(({ state }) => state === 'new');
    const awaited = new Set(holder.steps?.branches.map(({ signal }) => signal));
    for (const signal of news) signal.state = 'known';
    if (readerId(holder)) newest.jobId = holder.id;
    return { wakes: news.some(({ signal }) => awaited.has(signal)) ? holder : undefined };
  }

  change(change: InboxChange): 'missed' | undefined {
    if ('startedId' in change && !this.#byIdentity.has(change.newest)) return 'missed';
    if ('redrivenId' in change && change.forgotten)
      this.#unreadAgain(change.inbox, change.redrivenId, change.forgotten);
    const unread = this.#unread.get(change.inbox) ?? [];
    const newest = unread.findLast(({ identity }) => 'redrivenId' in change || identity === change.newest);
    if (!newest) return undefined;
    const { offered } = change;
    if ('redrivenId' in change) adopt(newest, change.redrivenId).offered = offered;
    else if ('startedId' in change) Object.assign(newest, { jobId: change.startedId, offered });
    else if (newest.jobId === change.jobId && newest.offered === offered)
      for (const signal of unread.slice(0, unread.indexOf(newest) + 1)) signal.state = 'aside';
    return undefined;
  }

  countUnread(inbox: string): number {
    return this.#unread.get(inbox)?.length ?? 0;
  }

  /** Returns the number of deleted signals. */
  delete(shouldDelete: (signal: PostedSignal) => boolean): number {
    const deleted = [...this.#byIdentity.values()].filter(shouldDelete);
    for (const { identity } of deleted) this.#byIdentity.delete(identity);
    for (const inbox of new Set(deleted.map((signal) => signal.inbox))) {
      const left = this.#unread.get(inbox)?.filter(({ identity }) => this.#byIdentity.has(identity));
      if (left?.length) this.#unread.set(inbox, left);
      else this.#unread.delete(inbox);
    }
    return deleted.length;
  }

  #unreadAgain(
    inbox: string,
    id: string,
    { claimSeq, steps }: { claimSeq: string; steps: readonly string[] },
  ): void {
    if (!this.jobs.held({ id, claimSeq })) return;
    const all = [...this.#byIdentity.values()].filter((signal) => signal.inbox === inbox);
    for (const signal of all)
      if (signal.state === 'read' && signal.jobId === id && steps.includes(signal.step ?? ''))
        signal.state = 'known';
    const unread = all.filter(({ state }) => state !== 'read');
    if (unread.length > 0) this.#unread.set(inbox, unread);
  }

  retain(beforeMs: number): void {
    this.delete(
      (signal) =>
        signal.at < beforeMs &&
        (signal.state === 'read' || (signal.state === 'aside' && !this.holderOf(signal))),
    );
  }
}

function adopt(newest: PostedSignal, jobId: string): PostedSignal {
  return Object.assign(newest, { state: newest.state === 'new' ? 'new' : 'known', jobId });
}

function isActive({ state }: PostedSignal): boolean {
  return state !== 'aside';
}

/** A job that is being undone reads no more signals. */
function readerId(job: MemoryJob | undefined): string | undefined {
  return job?.state.undo === 'begun' ? undefined : job?.id;
}
