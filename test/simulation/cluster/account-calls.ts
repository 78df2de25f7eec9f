/** Makes the calls of the events `account`, and brings the accounts to an end. `checks/accounts.ts` judges the result. */
import { type AnyTransaction, JobScheduler } from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type Posting } from '../account-history.js';
import { strandedOf, unreadOf } from '../checks/accounts.js';
import { type History } from '../history.js';
import { type AccountEvent } from '../workload/accounts.js';
import { ACCOUNT, type Settings } from '../workload/workload.js';
import { defineAccounts, LAST, tenantOf } from './accounts.js';
import { type Cluster } from './cluster.js';
import { asTenant, SECRET } from './definitions.js';
import { type Observer } from './observer.js';
import { FAULTS } from './service.js';

const REFUSALS = ['BUSINESS_KEY_HELD', 'JOB_NOT_FAILED', 'JOB_NOT_FOUND', 'JOB_ROW_HELD', 'ENQUEUE_CONFLICT'];
/** A node that knows of no inbox looks for one every 30 s. */
const MAX_QUIET_MS = 45_000;
/** Each round repairs at least one failed job of each account. */
const MAX_ROUNDS = 60;

export class AccountCalls {
  readonly #definitions: ReturnType<typeof defineAccounts>;
  /** The accounts without an idle time whose job exists. Such a job gets no signal from before its enqueue. */
  readonly #opened = new Set<string>();

  constructor(
    private readonly settings: Settings,
    private readonly history: History,
    private readonly cluster: Cluster,
    private readonly observer: Observer,
  ) {
    this.#definitions = defineAccounts(settings);
  }

  async act(event: AccountEvent): Promise<unknown> {
    const { account, does, node } = event;
    const { job, keyOf } = this.#definitions;
    const businessKey = keyOf(account);
    const payload = { account, secret: SECRET };
    switch (does) {
      case 'send':
        return this.#send(event);
      case 'open': {
        const open = (by: JobScheduler) => by.enqueue(job, payload, { businessKey, idempotencyKey: account });
        while (!(await this.#call(account, 'web', open))) await sleep(realTime, this.settings.graceMs / 20);
        return this.#opened.add(account);
      }
      case 'cancel':
        return this.#call(account, node, (by) => by.cancel({ name: ACCOUNT, businessKey }));
      case 'redrive':
        await this.observer.check();
        return this.#redrive(account, node);
      default:
        return this.#call(account, node, (by) => by.enqueue(job, payload, { businessKey, onConflict: does }));
    }
  }

  /**
   * Call this when the faults are over. It first notes the events that Ratchet has not delivered by itself. Then it does what the
   * manual asks of an operator: it redrives the failed jobs, and sends another event for those that a cancel has left.
   */
  async finish(sampleMs: number, patienceMs: number): Promise<void> {
    const { history } = this;
    const { accounts } = history;
    const giveUpMs = history.nowMs + patienceMs;
    const waitForQuiet = async (): Promise<void> => {
      for (let busyMs = history.nowMs; history.nowMs < Math.min(giveUpMs, busyMs + MAX_QUIET_MS);) {
        await sleep(realTime, sampleMs);
        const sinceMs = history.nowMs;
        await this.observer.check();
        const isBusy = [...accounts.jobs.values()].some(({ account, isLive, continuedAs }) =>
          isLive
            ? !this.#opened.has(account) ||
              !accounts.suspensions.some((each) => each.account === account && each.atMs >= sinceMs)
            : continuedAs !== undefined && !accounts.jobs.has(continuedAs),
        );
        if (isBusy) busyMs = history.nowMs;
        else if (strandedOf(accounts).length === 0) return;
      }
    };
    await waitForQuiet();
    accounts.stranded = strandedOf(accounts);
    for (let round = 0; round < MAX_ROUNDS && accounts.stranded.length === 0; round++) {
      let hasHelped = false;
      for (const { name: account } of this.settings.accounts ?? []) {
        if (await this.#redrive(account)) hasHelped = true;
        else if (
          this.#opened.delete(account) ||
          unreadOf(accounts).some((each) => each.account === account)
        ) {
          await this.#post(this.#plan({ account }, LAST), 'web');
          hasHelped = true;
        }
      }
      if (!hasHelped) return;
      await waitForQuiet();
      accounts.stranded = strandedOf(accounts);
    }
  }

  /** Returns true if the account has failed jobs. The observer has already noted their steps, which a redrive may delete. */
  async #redrive(account: string, node?: string): Promise<boolean> {
    const failed = [...this.history.accounts.jobs.values()].filter(
      (job) => job.account === account && !job.isLive && job.endings.at(-1)?.status === 'failed',
    );
    for (const { id } of failed) await this.#call(account, node, (by) => by.redrive(id));
    return failed.length > 0;
  }

  async #send(event: AccountEvent): Promise<void> {
    const { account, node, count = 1, repeatsAfterMs } = event;
    if (!this.#hasInbox(account) && !this.#opened.has(account)) return;
    const transaction = this.cluster.world.appData && event.transaction;
    const postings = Array.from({ length: count }, (_, index) =>
      this.#plan({ account, transaction, failsJob: index === 0 && event.failsJob === true }),
    );
    if (transaction) await this.#postInTransaction(postings, transaction);
    else {
      const { name } = this.cluster.appOf(node).process;
      const post = async (posting: Posting): Promise<void> => {
        if ((await this.#post(posting, node)) && posting.startsJob) posting.sender = name;
      };
      await Promise.all(postings.map(post));
    }
    if (repeatsAfterMs === undefined) return;
    await sleep(realTime, repeatsAfterMs);
    for (const posting of postings) {
      // A repeat of an event that was rolled back is its first delivery.
      if (posting.outcome === 'rolled back') posting.outcome = 'unknown';
      await this.#post(posting, 'web');
    }
  }

  #plan(
    event: Pick<AccountEvent, 'account' | 'failsJob'> & { readonly transaction?: unknown },
    suffix = '',
  ): Posting {
    const { postings } = this.history.accounts;
    const posting: Posting = {
      ...this.history.begin(),
      id: `e${postings.length + 1}${suffix}`,
      account: event.account,
      outcome: 'unknown',
      isInTransaction: event.transaction !== undefined,
      startsJob: this.#hasInbox(event.account),
      willFailJob: event.failsJob === true,
    };
    postings.push(posting);
    return posting;
  }

  async #post(posting: Posting, node: string | undefined): Promise<boolean> {
    const isSent = await this.#call(posting.account, node, (by) => this.#signal(by, posting));
    if (isSent) this.#noteSent(posting);
    return isSent;
  }

  async #postInTransaction(
    postings: readonly Posting[],
    { end, openMs }: NonNullable<AccountEvent['transaction']>,
  ): Promise<void> {
    const { handle, commit, rollback } = await this.cluster.world.appData!.begin();
    const scheduler = this.cluster.appOf().app.get(JobScheduler);
    let isCommitting = false;
    try {
      for (const posting of postings)
        await asTenant(tenantOf(posting.account), () => this.#signal(scheduler, posting, handle));
      await sleep(realTime, openMs);
      isCommitting = end === 'commit';
    } catch {
      // A conflict between two transactions has another error on each store.
    }
    await (isCommitting ? commit() : rollback());
    for (const posting of postings) {
      if (isCommitting) this.#noteSent(posting);
      else posting.outcome = 'rolled back';
    }
  }

  #noteSent(posting: Posting): void {
    Object.assign(posting, { outcome: 'sent', toMs: Math.min(posting.toMs, this.history.nowMs) });
  }

  #signal(by: JobScheduler, { id, account }: Posting, transaction?: AnyTransaction): Promise<unknown> {
    const { job, signal, keyOf } = this.#definitions;
    const entry = { id, secret: SECRET };
    const options = { id, ...(transaction && { transaction }) };
    const start = { job, payload: { account, secret: SECRET }, businessKey: keyOf(account) };
    return this.#hasInbox(account)
      ? by.signalOrStart(signal, entry, { ...start, ...options })
      : by.signal(signal, entry, { key: keyOf(account), ...options });
  }

  #hasInbox(account: string): boolean {
    return this.settings.accounts!.some(({ name, idleMs }) => name === account && idleMs !== undefined);
  }

  /** Returns true if the call was answered with a success. */
  async #call(
    account: string,
    node: string | undefined,
    send: (scheduler: JobScheduler) => Promise<unknown>,
  ): Promise<boolean> {
    const { app, process } = this.cluster.appOf(node);
    try {
      await asTenant(tenantOf(account), () => send(app.get(JobScheduler)));
      return !process.isKilled;
    } catch (error) {
      const { code = 'none', stack } = error as Error & { code?: string };
      if (![...FAULTS, ...REFUSALS].includes(code) && !process.isKilled)
        this.history.surprises.push(`account: ${stack}`);
      return false;
    }
  }
}
