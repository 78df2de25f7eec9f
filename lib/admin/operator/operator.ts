/**
 * What the command line and the dashboard share. Whatever they show of users' data is read here, and has passed `redact`; whatever
 * they change is done here, and is on record with who did it.
 */
import { uuidv7 } from 'uuidv7';
import { InvalidOptionError } from '../../errors/boot-errors.js';
import { BulkInterruptedError, JobNotFoundError } from '../../errors/control-errors.js';
import { BatchNotFoundError } from '../../errors/step-errors.js';
import { cleanText, showValue } from '../../errors/wording.js';
import type { BatchProgress } from '../../jobs/batches.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import type { StepInfo } from '../../jobs/steps.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import type { Redact } from '../../support/logging/redact-secrets.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import type { Explanation, Finding } from '../../client/reasons/explanation.js';
import { firstLine } from '../../store/findings/words.js';
import { readPage } from '../../client/job-arguments.js';
import type { JobInfo } from '../../client/job-info.js';
import type {
  RecurringOccurrence,
  RecurringScheduleInfo,
  RecurringSchedulePage,
} from '../../client/schedules/schedule-info.js';
import type { ListSchedulesOptions, OccurrencesOptions } from '../../client/schedules/schedule-types.js';
import type { SearchPage } from '../statistics/ratchet-statistics.js';
import type { ActionLog, LoggedAction } from '../../store/action-log.js';
import type { JobLogLine } from '../../store/job-logs.js';
import type { ExecutionView } from '../../store/job-control.js';
import type { LimitInfo, LimitKeyInfo } from '../../store/limit-store.js';
import type { DeadLetterSummary } from '../../store/statistics-store.js';
import { mapInSlices } from '../../support/timing/slices.js';
import type { Action, ActionOutcome, Actor } from './action.js';
import { begun, interrupted, perform, previewOf, type Services } from './deeds.js';
import { Redaction } from './redaction.js';
import { type Timeline, timelineOf } from './timeline.js';

export interface OperatorParts extends Services {
  readonly events: EngineEvents;
  readonly redact: Redact;
  /** Without it, actions are only logged and emitted as events. */
  readonly log: ActionLog | undefined;
}

/** All that is known of a job. Of an unknown id there is only the explanation. */
export interface JobDetails extends Timeline {
  readonly job: JobInfo | undefined;
  /** The last 100. */
  readonly executions: readonly ExecutionView[];
  readonly logs: readonly JobLogLine[];
  readonly explanation: Explanation;
}

export interface ScheduleDetails {
  /** Undefined if it was deleted just now. */
  readonly schedule: RecurringScheduleInfo | undefined;
  readonly occurrences: readonly RecurringOccurrence[];
}

export interface LimitDetails {
  readonly limit: LimitInfo;
  /** The busiest, or the one that was asked for. */
  readonly keys: readonly LimitKeyInfo[];
}

const ACTOR_BYTES = 200;
const MOST_EXECUTIONS = 100;
const USUAL_STEPS = 200;

export class Operator {
  readonly #logger = loggerOf('RatchetOperator');
  readonly #parts: OperatorParts;
  readonly #redaction: Redaction;

  constructor(parts: OperatorParts) {
    this.#parts = parts;
    this.#redaction = new Redaction(parts.redact);
  }

  /** Changes nothing. Very many jobs are estimated, unless `exact` asks to read them all. */
  preview(action: Action, { exact = false } = {}): Promise<ActionOutcome> {
    return previewOf(this.#parts, action, exact);
  }

  /**
   * @param signal - ends an action on many jobs early.
   * @throws JobNotFoundError, and what the service behind the action throws.
   */
  async act(action: Action, by: Actor, signal?: AbortSignal): Promise<ActionOutcome> {
    const id = uuidv7();
    const told = (sentence: string): OperatorActedEvent => ({
      actor: cleanText(by.actor, ACTOR_BYTES),
      via: by.via,
      kind: action.kind,
      sentence: cleanText(sentence),
    });
    // What fails here fails again below, and is said there.
    if ('filter' in action) await this.#parts.log?.record(id, told(begun(action))).catch(() => undefined);
    try {
      const outcome = await perform(this.#parts, action, signal);
      await this.#record(id, told(outcome.sentence));
      return outcome;
    } catch (error) {
      if (error instanceof BulkInterruptedError)
        await this.#record(id, told(interrupted(action, error.changed)));
      throw error;
    }
  }

  /**
   * Who did what, newest first.
   *
   * @throws InvalidOptionError where none are kept: an empty list would say that nobody has acted.
   */
  async actions(options?: { readonly limit?: number | undefined }): Promise<readonly LoggedAction[]> {
    const { limit } = readPage('actions', options);
    const { log } = this.#parts;
    // They quote only names, lanes, tags and keys, and `redact` would take `auth:login` for a secret.
    if (log) return await log.latest(limit);
    const problem =
      "keeps no list of actions. Read them in the app's log, or listen to the event operator.acted.";
    throw new InvalidOptionError([{ option: 'store or jobStore', problem }]);
  }

  async job(id: string, mostSteps = USUAL_STEPS): Promise<JobDetails> {
    const { scheduler } = this.#parts;
    const [job, explanation] = await Promise.all([scheduler.get(id), scheduler.explain(id)]);
    const [executions, logs, records] = job
      ? await Promise.all([
          scheduler.executions(id, { last: MOST_EXECUTIONS }),
          scheduler.logs(id),
          scheduler.steps(id, { results: mostSteps }),
        ])
      : [[], [], []];
    // The sentence of an undo quotes two errors: its cause, and that of what it retries.
    const retried = job?.undoing ? [job.error, ...records.map(({ error }) => error)] : [];
    const quoted = ['error' in explanation ? explanation.error : undefined, ...retried];
    const sentence = await this.#requoted(explanation.sentence, quoted, job?.name);
    return {
      ...this.#redaction.of({ job, explanation: { ...explanation, sentence } }, job?.name),
      executions: await this.#redaction.ofEach(executions, job?.name),
      logs: await this.#redaction.ofEach(logs, job?.name),
      ...(job ? await this.#timeline(job, records, mostSteps) : { steps: [], earlierSteps: 0 }),
    };
  }

  /** @throws JobNotFoundError */
  async steps(id: string, most = USUAL_STEPS): Promise<Timeline> {
    const job = await this.#parts.scheduler.get(id);
    if (!job) throw new JobNotFoundError(id);
    return this.#timeline(job, await this.#parts.scheduler.steps(id, { results: most }), most);
  }

  /** @throws BatchNotFoundError */
  async batch(id: string): Promise<BatchProgress> {
    return await this.#parts.scheduler.batch(id).progress();
  }

  #timeline(job: JobInfo, records: readonly StepInfo[], most: number): Promise<Timeline> {
    // A batch is recorded before it is made.
    const progressOf = (id: string) =>
      this.batch(id).catch((error: unknown) => {
        if (error instanceof BatchNotFoundError) return undefined;
        throw error;
      });
    return timelineOf({ job, records, redaction: this.#redaction, progressOf }, most);
  }

  /** Quotes the errors in a sentence as the hook shows them. An error that the hook hides must not come back in a sentence. */
  async #requoted(
    given: string,
    errors: readonly (string | undefined)[],
    name: string | undefined,
  ): Promise<string> {
    let sentence = given;
    await mapInSlices([...new Set(errors)], (error) => {
      if (!error) return;
      const shown = (): string => this.#redaction.of({ error }, name).error;
      sentence = sentence.replaceAll(`(${firstLine(error)})`, () => `(${firstLine(shown())})`);
    });
    return sentence;
  }

  async jobs(filter?: JobFilter, options?: FindOptions): Promise<SearchPage> {
    return this.#redaction.of(await this.#parts.statistics.search(filter, options));
  }

  /** The jobs of a page with what a list leaves out: payloads, results, whole errors. */
  async inFull(listed: readonly JobInfo[]): Promise<readonly JobInfo[]> {
    if (listed.length === 0) return [];
    const jobs: JobInfo[] = [];
    for await (const job of this.#parts.scheduler.findAll({ id: listed.map(({ id }) => id) })) {
      jobs.push(job);
    }
    return this.#redaction.ofEach(jobs);
  }

  async deadLetter(): Promise<DeadLetterSummary> {
    return this.#redaction.of(await this.#parts.statistics.deadLetter());
  }

  async findings(): Promise<readonly Finding[]> {
    const findings = await this.#parts.scheduler.diagnose();
    return Promise.all(findings.map((finding) => this.#finding(finding)));
  }

  async #finding(finding: Finding): Promise<Finding> {
    const { fault, schedule: id } = finding.data;
    if (typeof fault !== 'string') return this.#redaction.of(finding);
    const name = typeof id === 'string' ? (await this.#parts.recurring.get(id))?.job.name : undefined;
    const sentence = await this.#requoted(finding.sentence, [fault], name);
    return this.#redaction.of({ ...finding, sentence }, name);
  }

  /** @throws RecurringScheduleNotFoundError */
  async schedule(id: string, options?: OccurrencesOptions): Promise<ScheduleDetails> {
    const { recurring } = this.#parts;
    const [schedule, occurrences] = await Promise.all([
      recurring.get(id),
      recurring.occurrences(id, options),
    ]);
    return { schedule: this.#redaction.of(schedule), occurrences };
  }

  async schedules(options?: ListSchedulesOptions): Promise<RecurringSchedulePage> {
    const page = await this.#parts.recurring.list(options);
    return { ...page, schedules: await this.#redaction.ofEach(page.schedules) };
  }

  limits(): Promise<readonly LimitInfo[]> {
    return this.#parts.limits.list();
  }

  /**
   * Its keys do not pass `redact`, as business keys do not: people filter and act by them.
   *
   * @throws LimitNotFoundError
   */
  async limit(
    name: string,
    options?: { readonly key?: string | undefined; readonly limit?: number | undefined },
  ): Promise<LimitDetails> {
    const { limits } = this.#parts;
    return { limit: await limits.get(name), keys: await limits.keys(name, options) };
  }

  /** Never rejects: the act is done, and whoever heard of a failure would do it again. */
  async #record(id: string, act: OperatorActedEvent): Promise<void> {
    this.#logger.log(`${showValue(act.actor, ACTOR_BYTES)} (${act.via}): ${act.sentence}`);
    this.#parts.statistics.refresh();
    this.#parts.events.emit('operator_acted', act);
    await this.#parts.log?.record(id, act).catch((error: unknown) => {
      this.#logger.warn(
        `the action is done, but the table operator_action has no record of it: ${redactedMessage(error)}`,
      );
    });
  }
}
