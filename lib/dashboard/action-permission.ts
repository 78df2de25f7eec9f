/**
 * Checks an action with the guard, before `DashboardHandler` previews or runs the action.
 * An action must never change a job that the guard would refuse, however the request selects its jobs. The database is
 * read only after the guard has accepted the user.
 */
import type { Action, BulkAction } from '../admin/operator/action.js';
import { withActedStatuses } from '../admin/operator/seen-jobs.js';
import { ratchetError } from '../errors/catalogue.js';
import { showValue } from '../errors/wording.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { realTime } from '../support/timing/clock.js';
import type { Api, Session } from './api.js';
import type { DashboardAction, DashboardJob, Gate } from './guard.js';
import {
  ANY_TAGS,
  BLANK_JOB,
  type Decision,
  type Facts,
  GuardInquiry,
  jobFacts,
  scheduleFacts,
} from './guard-inquiry.js';
import { type Call, Refusal } from './http.js';
import { WORDING } from '../admin/operator/action-words.js';

/** An action that the guard has allowed. Its filter may be narrower than the filter of the request. */
export interface Permit {
  readonly action: Action;
  readonly actor: string;
}

type Kind = DashboardAction['kind'];
type Described = Facts & { readonly action: DashboardAction };

const KINDS = Object.keys(WORDING) as Kind[];

/** The maximum number of jobs that are checked one by one. A filter cannot list more ids than this. */
const MAX_CHECKED_JOBS = 10_000;
/** To choose the buttons, the guard is asked about this many of the newest jobs, and as many failed jobs. */
const MAX_EXAMPLES = 50;
/** If the guard needs longer for those jobs, the page offers every action that the guard might allow. */
const EXAMPLES_TIMEOUT_MS = 5_000;

export class ActionPermission {
  readonly #inquiry: GuardInquiry;

  /** @param bounded - Runs a database read with the dashboard's timeout. */
  constructor(
    private readonly gate: Gate,
    private readonly call: Call,
    private readonly lookups: Api['lookups'],
    private readonly bounded: <T>(read: () => Promise<T>) => Promise<T>,
  ) {
    this.#inquiry = new GuardInquiry(gate, call, { access: 'act' }, lookups.scheduler);
  }

  /**
   * Returns the action that may run, or `undefined` if its filter matches no job that the guard could be asked about.
   * @throws Refusal, `JOB_NOT_FOUND`
   */
  async require(action: Action): Promise<Permit | undefined> {
    const described = describe(action);
    const decision = await this.#inquiry.decide({ ...described, job: unknownJobOf(action.kind) });
    if (decision.is !== 'undecided') return { action, actor: this.#actorOf(decision, described) };
    // The guard may have read the job before it checked the login.
    await this.gate(this.call, { access: 'read' });
    if ('filter' in action)
      return (await this.#permitByNames(action)) ?? (await this.bounded(() => this.#permitByJobs(action)));
    const job = await this.bounded(() => this.#loadJob(action));
    return {
      action,
      actor: this.#actorOf(await this.#inquiry.decide({ ...described, job }), described, job),
    };
  }

  /** Throws the guard's refusal if the user may run no action, as far as that is known without an action. */
  async requireKnownUser(): Promise<void> {
    const decision = await this.#inquiry.decide({ action: {}, job: {} });
    if (decision.is === 'refused') throw decision.refusal;
    if (decision.is === 'undecided') await this.gate(this.call, { access: 'read' });
  }

  /**
   * Returns the actions that the page must not offer. A button is shown if the guard may allow its action for some target.
   *
   * @param jobId - Asks about this one job instead of all jobs.
   */
  async summarize(jobId?: string): Promise<Omit<Session, 'actor'>> {
    const refused = new Set<Kind>();
    const jobKinds: Kind[] = [];
    try {
      for (const kind of KINDS) {
        const job = unknownJobOf(kind);
        const decision = await this.#inquiry.decide({ action: factsOf(kind), job });
        if (decision.is === 'refused') refused.add(kind);
        else if (decision.is === 'undecided' && job) jobKinds.push(kind);
      }
    } catch {
      // The gate has logged the guard's failure. The user may still read.
      return { mayAct: false };
    }
    // If the jobs cannot be read, the buttons stay. The guard still checks each action.
    if (jobKinds.length > 0)
      for (const kind of await this.#refusedForJobs(jobKinds, jobId).catch(() => [])) refused.add(kind);
    if (refused.size === KINDS.length) return { mayAct: false };
    const refusedActions = KINDS.filter((kind) => refused.has(kind));
    return { mayAct: true, ...(refusedActions.length > 0 && { refusedActions }) };
  }

  /**
   * Returns those of the kinds that the guard refuses for real jobs. A blank job cannot show this, because a guard that
   * starts with the job refuses the blank job before it looks at the kind.
   */
  async #refusedForJobs(kinds: readonly Kind[], jobId: string | undefined): Promise<Kind[]> {
    // Nobody has asked for these actions, so a guard that throws for one of the jobs is not logged.
    const quietGate: Gate = (call, question) => this.gate(call, question, () => true);
    const inquiry = new GuardInquiry(quietGate, this.call, { access: 'act' }, this.lookups.scheduler);
    const jobs = await this.bounded(async () =>
      jobId === undefined ? this.#exampleJobs() : [await this.#loadJob({ kind: 'cancel', id: jobId })],
    );
    const deadlineMs = realTime.monotonicMs() + EXAMPLES_TIMEOUT_MS;
    const refused = new Set(kinds);
    for (const job of jobs) {
      for (const kind of refused) {
        for (const bulk of jobId === undefined ? [false, true] : [false]) {
          if (realTime.monotonicMs() > deadlineMs) return [];
          const decision = await inquiry
            .decide({ action: { bulk, ...factsOf(kind) }, job })
            .catch(() => undefined);
          if (decision && decision.is !== 'refused') refused.delete(kind);
        }
      }
    }
    if (jobId !== undefined) return [...refused];
    // The examples cover the names, but few lanes and tags. So they only count against a guard that has refused no kind
    // of job action by itself. They also prove nothing if the user may do nothing with any of them.
    const checksKindFirst = KINDS.some((kind) => unknownJobOf(kind) && !kinds.includes(kind));
    const mayMissJobs = checksKindFirst && readsMoreThanName(inquiry);
    return mayMissJobs || refused.size === kinds.length ? [] : [...refused];
  }

  /** Returns jobs for each known name, and the newest jobs. The blank job stands for the names that are not known. */
  async #exampleJobs(): Promise<DashboardJob[]> {
    const { statistics, jobNames } = this.lookups;
    const jobs: DashboardJob[] = ['', ...(await jobNames())].flatMap((name) =>
      [[], ANY_TAGS].map((tags) => ({ ...BLANK_JOB, name, tags })),
    );
    for (const filter of [{}, { status: 'failed' } as const])
      jobs.push(...(await statistics.search(filter, { limit: MAX_EXAMPLES })).jobs.map(jobFacts));
    // A failure job is only allowed if its failed job is allowed too.
    return jobs.filter(({ name }) => !name.endsWith(FAILURE_SUFFIX));
  }

  async #loadJob(action: Action): Promise<DashboardJob> {
    const { id } = action as Extract<Action, { readonly id: string }>;
    if (WORDING[action.kind].thing === 'schedule') {
      const schedule = await this.lookups.recurring.get(id);
      if (!schedule) throw new Refusal(404, `There is no schedule with the id ${showValue(id)}.`);
      return scheduleFacts(schedule);
    }
    const job = await this.lookups.scheduler.get(id);
    if (!job) throw ratchetError('JOB_NOT_FOUND', id);
    return jobFacts(job);
  }

  /** Checks a filter by the job names that it lists. Returns `undefined` if the names are not enough for the guard. */
  async #permitByNames(action: BulkAction): Promise<Permit | undefined> {
    const described = describe(action);
    let permit: Permit | undefined;
    for (const given of [action.filter.name ?? []].flat()) {
      const job = { name: typeof given === 'string' ? given : given.name };
      const decision = await this.#inquiry.decide({ ...described, job });
      if (decision.is === 'undecided') return undefined;
      permit = { action, actor: this.#actorOf(decision, described, job) };
    }
    return permit;
  }

  /**
   * Checks each job that matches the filter. The permit's filter is narrowed to what was checked, because other jobs
   * can start to match before the action runs.
   */
  async #permitByJobs(action: BulkAction): Promise<Permit | undefined> {
    const { filter } = action;
    const described = describe(action);
    const ids: string[] = [];
    const names = new Set<string>();
    let actor: string | undefined;
    for await (const found of this.lookups.scheduler.findAll(withActedStatuses(action))) {
      if (ids.push(found.id) > MAX_CHECKED_JOBS) {
        throw new Refusal(
          403,
          `Your permission is checked for each job, and this filter matches more than ${MAX_CHECKED_JOBS} jobs. ` +
            'Add a job name or a time range to the filter.',
        );
      }
      const job = jobFacts(found);
      actor = this.#actorOf(await this.#inquiry.decide({ ...described, job }), described, job);
      names.add(job.name);
    }
    if (actor === undefined) return undefined;
    const needsIds = readsMoreThanName(this.#inquiry);
    return {
      action: { ...action, filter: { ...filter, ...(needsIds ? { id: ids } : { name: [...names] }) } },
      actor,
    };
  }

  /** Returns the user's name if the action is allowed. Otherwise throws a refusal that says what was refused. */
  #actorOf(
    decision: Decision,
    { action: { kind, target, key, bulk }, toLane }: Described,
    job?: Pick<DashboardJob, 'name'>,
  ): string {
    if (decision.is === 'allowed') return decision.actor;
    const isSpecific =
      job !== undefined ||
      (['kind', 'target', 'key', 'bulk'] as const).some((field) => this.#inquiry.hasRead(field));
    if (decision.is === 'refused' && (decision.refusal.status !== 403 || !isSpecific)) throw decision.refusal;
    const { verb, thing } = WORDING[kind];
    const refused = `You are not allowed to ${verb}`;
    const forKey = key !== undefined && this.#inquiry.hasRead('key') ? ` for the key ${showValue(key)}` : '';
    if (target !== undefined)
      throw new Refusal(403, `${refused} the ${thing} ${showValue(target)}${forKey}.`);
    if (!job) throw new Refusal(403, `${refused} ${bulk ? 'these jobs' : 'this job'}.`);
    const name = showValue(job.name);
    const where = toLane ? ` to the lane ${showValue(toLane)}` : '';
    throw new Refusal(
      403,
      bulk
        ? `${refused} some of these jobs${where}, such as ${name}. Nothing was changed. Select only jobs that you may ${verb}.`
        : `${refused} this ${name} job${where}.`,
    );
  }
}

function describe(action: Action): Described {
  const key = 'key' in action ? action.key : undefined;
  const toLane = action.kind === 'move' ? action.toLane : undefined;
  return { action: { kind: action.kind, target: targetOf(action), key, bulk: 'filter' in action }, toLane };
}

function readsMoreThanName(inquiry: GuardInquiry): boolean {
  return (['id', 'lane', 'tags', 'tenant'] as const).some((field) => inquiry.hasRead(field));
}

function targetOf(action: Action): string | undefined {
  if ('filter' in action || WORDING[action.kind].thing === 'job') return undefined;
  if (action.kind === 'signal') return action.signal;
  if ('limit' in action) return action.limit;
  return 'lane' in action ? action.lane : action.id;
}

/** Returns the fields that are the same for every action of this kind. */
function factsOf(kind: Kind): Partial<DashboardAction> {
  const { thing } = WORDING[kind];
  if (thing === 'job') return { kind, target: undefined, key: undefined };
  return { kind, bulk: false, ...(thing !== 'limit' && thing !== 'signal' && { key: undefined }) };
}

/** Returns a job whose fields are all unknown, or `undefined` if this kind of action has no job. */
function unknownJobOf(kind: Kind): Partial<DashboardJob> | undefined {
  return ['job', 'schedule'].includes(WORDING[kind].thing) ? {} : undefined;
}
