/**
 * Asks the guard about actions and jobs whose fields may not be known yet, such as "the jobs of this filter".
 * `ActionPermission` and `HiddenValues` create one inquiry for each request.
 *
 * The guard gets a blank value for each unknown field, and this file records which fields the guard reads. An answer
 * counts only if the guard has read no unknown field. So a rule such as `job.name !== 'payment'` never passes because
 * the name was missing, and a guard that ignores jobs needs no database query.
 */
import type { JobScheduler } from '../client/job-scheduler.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { type DashboardAction, type DashboardJob, type Gate, GuardFailure, type Question } from './guard.js';
import { type Call, Refusal } from './http.js';
import { pick } from '../support/collections/pick.js';

/**
 * What Ratchet knows about a request when it asks the guard. A missing field of `action` or `job` is not known yet.
 * `job` itself is missing if the request is not about a job.
 */
export interface Facts {
  readonly action?: Partial<DashboardAction> | undefined;
  readonly job?: KnownJob | undefined;
  /** The lane to which the action moves the job. */
  readonly toLane?: string | undefined;
}

export type KnownJob = Partial<DashboardJob> & { readonly parentId?: string | undefined };

/** `undecided` means that the guard needs a field that is unknown. */
export type Decision =
  | { readonly is: 'allowed'; readonly actor: string }
  | { readonly is: 'refused'; readonly refusal: Refusal }
  | { readonly is: 'undecided' };

type Field = keyof DashboardAction | keyof DashboardJob;

/** The actions whose effect an action can have. A move can hold a job back, free it from a paused lane, or start it sooner. */
const IMPLIED: Partial<Record<string, readonly DashboardAction['kind'][]>> = {
  abandon: ['cancel'],
  move: ['pause', 'resume', 'run_now'],
};
const BLANK_ACTION: DashboardAction = { kind: 'cancel', target: '', key: '', bulk: false };
export const BLANK_JOB: DashboardJob = { id: '', name: '', lane: '', tags: [], tenant: undefined };
/** The tags of an imagined job that has whichever tag a guard looks for. Use them only to choose buttons, never to allow an action. */
export const ANY_TAGS: readonly string[] = Object.freeze(
  Object.assign(['*'], { includes: () => true, some: () => true }),
);

export class GuardInquiry {
  /** The fields that the guard has read in any call so far. */
  readonly #fieldsRead = new Set<Field>();
  readonly #decisions = new Map<string, Decision>();

  constructor(
    private readonly gate: Gate,
    private readonly call: Call,
    private readonly question: Pick<Question, 'access' | 'reveal'>,
    private readonly scheduler: Pick<JobScheduler, 'get'>,
  ) {}

  hasRead(field: Field): boolean {
    return this.#fieldsRead.has(field);
  }

  /**
   * Asks the guard about the facts. The guard must also allow what the facts imply, so that a user cannot get around a
   * rule by using another name: an `abandon` is a `cancel`, a moved job becomes a job of its new lane, and a failure job
   * has a copy of the failed job's values.
   *
   * @throws GuardFailure
   */
  async decide({ action, job, toLane }: Facts): Promise<Decision> {
    let decision = await this.#decideOnce({ action, job });
    for (const kind of IMPLIED[action?.kind ?? ''] ?? [])
      if (decision.is === 'allowed') decision = await this.decide({ action: { ...action, kind }, job });
    if (decision.is === 'allowed' && toLane)
      decision = await this.decide({ action, job: { ...job, lane: toLane } });
    if (decision.is !== 'allowed' || !job?.name?.endsWith(FAILURE_SUFFIX)) return decision;
    // The failed job is the parent of the failure job, and can have another lane and other tags.
    decision = await this.#decideOnce({ action, job: { name: job.name.slice(0, -FAILURE_SUFFIX.length) } });
    const failed = decision.is === 'undecided' && job.parentId && (await this.scheduler.get(job.parentId));
    return failed ? this.#decideOnce({ action, job: jobFacts(failed) }) : decision;
  }

  /** Reuses an earlier decision if the facts differ only in fields that the guard has not read. */
  async #decideOnce(facts: Facts): Promise<Decision> {
    const decision = this.#decisions.get(this.#keyOf(facts)) ?? (await this.#ask(facts));
    // The key is computed again, because the guard may just have read further fields.
    this.#decisions.set(this.#keyOf(facts), decision);
    return decision;
  }

  #keyOf({ action, job }: Facts): string {
    const known = { ...action, ...job };
    const values = [...this.#fieldsRead].map((field) => (field in known ? [known[field]] : 'unknown'));
    return JSON.stringify([job !== undefined, values]);
  }

  async #ask({ action, job }: Facts): Promise<Decision> {
    const unknownFieldsRead = new Set<Field>();
    const watch = <T extends DashboardAction | DashboardJob>(blank: T, known: Partial<T>): T => {
      const given = { ...blank, ...known };
      const values = 'tags' in given && given.tags === ANY_TAGS ? given : structuredClone(given);
      const watched = {} as T;
      for (const field of Object.keys(blank) as (keyof T & Field)[]) {
        const get = () => {
          this.#fieldsRead.add(field);
          if (!(field in known)) unknownFieldsRead.add(field);
          return values[field];
        };
        Object.defineProperty(watched, field, { enumerable: true, get });
      }
      // Without this, `console.log(job)` in a guard would print `[Getter]` for each field.
      return Object.defineProperty(watched, Symbol.for('nodejs.util.inspect.custom'), {
        value: () => ({ ...watched }),
      });
    };
    const question = {
      ...this.question,
      ...(action && { action: watch(BLANK_ACTION, action) }),
      ...(job && { job: watch(BLANK_JOB, job) }),
    };
    const isUndecided = (): boolean => unknownFieldsRead.size > 0;
    try {
      const actor = await this.gate(this.call, question, isUndecided);
      return isUndecided() ? { is: 'undecided' } : { is: 'allowed', actor };
    } catch (error) {
      if (isUndecided()) return { is: 'undecided' };
      if (error instanceof GuardFailure || !(error instanceof Refusal)) throw error;
      return { is: 'refused', refusal: error };
    }
  }
}

export function jobFacts(job: DashboardJob & KnownJob): DashboardJob & KnownJob {
  return pick(job, ['id', 'name', 'lane', 'tags', 'tenant', 'parentId']);
}

/** Returns the facts about the job that a schedule creates. */
export function scheduleFacts(schedule: {
  readonly job: Pick<DashboardJob, 'name' | 'lane'>;
  readonly tags: readonly string[];
  readonly tenant?: string | undefined;
}): DashboardJob {
  return jobFacts({ ...schedule.job, id: undefined, tags: schedule.tags, tenant: schedule.tenant });
}
