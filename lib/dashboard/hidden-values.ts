/**
 * Hides payloads, results, errors, logs and the app's other values from a user whom the guard refuses `reveal`.
 * `DashboardHandler` passes the answer of each GET route and each preview through this file, after the caches. Cached answers are shared between users,
 * so an answer is copied and never changed in place.
 */
import type { ActionOutcome } from '../admin/operator/action.js';
import { type Redacted, USER_DATA_KEYS, WITHOUT_VALUES } from '../admin/operator/redaction.js';
import type { Statement } from '../store/findings/quotes.js';
import type {
  DeadLetterGroup,
  DeadLetterMessage,
  DeadLetterSummary,
} from '../store/operations/statistics-store.js';
import { defined } from '../support/collections/defined.js';
import { isDate, isPlainObject } from '../support/input/reader.js';
import type { Api, ReadAnswers } from './api.js';
import type { Gate } from './guard.js';
import { GuardInquiry, jobFacts, type KnownJob, scheduleFacts } from './guard-inquiry.js';
import { HIDDEN } from './hidden-mark.js';
import type { Call } from './http.js';

/** A sentence is written by Ratchet, so only the error that the sentence quotes is hidden. */
const HIDDEN_KEYS = new Set([
  ...USER_DATA_KEYS.filter((key) => key !== 'sentence'),
  'payloadPreview',
  'problems',
]);

type Hiders = {
  readonly [Route in keyof ReadAnswers]:
    | ((answer: ReadAnswers[Route]) => Promise<ReadAnswers[Route]>)
    | 'has no values';
};

export class HiddenValues {
  readonly #inquiry: GuardInquiry;

  /**
   * Every route is listed, so that a new route does not compile until it says how its values are hidden. The route
   * `instances` has no values of its own, because `InstanceRouter` builds its answer from the answers of these routes.
   */
  readonly #hiders: Hiders = {
    job: (details) => this.#hideInJob(details),
    jobs: async (page) => ({ ...page, jobs: await this.#hideInEach(page.jobs, jobFacts) }),
    'dead-letter': (summary) => this.#hideInDeadLetter(summary),
    schedule: async ({ schedule }) => ({
      schedule: schedule && (await this.#hideInEach([schedule], scheduleFacts))[0],
    }),
    schedules: async (page) => ({
      ...page,
      schedules: await this.#hideInEach(page.schedules, scheduleFacts),
    }),
    findings: async (findings) => {
      const hidden = findings.map(hideInStatement);
      // The guard is only asked if there is something to hide.
      return JSON.stringify(hidden) === JSON.stringify(findings) || (await this.maySeeAll())
        ? findings
        : hidden;
    },
    actions: 'has no values',
    batch: 'has no values',
    count: 'has no values',
    lanes: 'has no values',
    limit: 'has no values',
    limits: 'has no values',
    names: 'has no values',
    nodes: 'has no values',
    occurrences: 'has no values',
    series: 'has no values',
    'status-counts': 'has no values',
    clock: 'has no values',
    tenancy: 'has no values',
  };

  constructor(
    gate: Gate,
    call: Call,
    private readonly lookups: Api['lookups'],
  ) {
    this.#inquiry = new GuardInquiry(gate, call, { access: 'read', reveal: true }, lookups.scheduler);
  }

  /** Returns the answer of a route as this user may see it. */
  async hideIn<Route extends keyof ReadAnswers>(
    route: Route,
    answer: ReadAnswers[Route],
  ): Promise<ReadAnswers[Route]> {
    const hide: Hiders[Route] = this.#hiders[route];
    return typeof hide === 'function' ? await hide(answer) : answer;
  }

  async hideInPreview(preview: ActionOutcome): Promise<ActionOutcome> {
    const { messages } = preview;
    if (!messages) return preview;
    return { ...preview, messages: await this.#hideInEach(messages, await this.#examplesOf(messages)) };
  }

  /** True if the user may see text that belongs to no job, such as a database error. That text can quote any job. */
  async maySeeAll(): Promise<boolean> {
    return (await this.#maySee(undefined)) && (await this.#maySee({}));
  }

  async #maySee(job: KnownJob | undefined): Promise<boolean> {
    return (await this.#inquiry.decide({ job })).is === 'allowed';
  }

  async #hideInEach<T>(records: readonly T[], jobOf: (record: T) => KnownJob): Promise<T[]> {
    const shown: T[] = [];
    for (const record of records)
      shown.push((await this.#maySee(jobOf(record))) ? record : hideFields(record));
    return shown;
  }

  async #hideInDeadLetter(summary: DeadLetterSummary): Promise<DeadLetterSummary> {
    const jobOf = await this.#examplesOf(
      summary.groups.flatMap((group) => [
        group,
        ...group.messages.map((one) => ({ ...one, name: group.name })),
      ]),
    );
    const groups: DeadLetterGroup[] = [];
    for (const group of summary.groups) {
      groups.push({
        ...((await this.#maySee(jobOf(group))) ? group : hideFields(group)),
        messages: await this.#hideInEach(group.messages, jobOf),
      });
    }
    return { ...summary, groups };
  }

  /** A message is the error of its example job. The examples are loaded only if the guard needs more than a name. */
  async #examplesOf(
    messages: readonly (DeadLetterMessage & { readonly name?: string })[],
  ): Promise<(message: DeadLetterMessage) => KnownJob> {
    const jobs = new Map<string, KnownJob>(
      messages.map(({ exampleId, name }) => [exampleId, defined({ name })]),
    );
    const id: string[] = [];
    for (const [exampleId, job] of jobs) {
      if ((await this.#inquiry.decide({ job })).is === 'undecided') id.push(exampleId);
    }
    const examples =
      id.length > 0 ? (await this.lookups.statistics.search({ id }, { limit: id.length })).jobs : [];
    for (const example of examples) jobs.set(example.id, jobFacts(example));
    return ({ exampleId }) => jobs.get(exampleId) ?? {};
  }

  async #hideInJob(details: ReadAnswers['job']): Promise<ReadAnswers['job']> {
    const { job, explanation, steps, stream } = details;
    // Without a job, the explanation can still quote an error, if the job was deleted between the two reads.
    if (job && (await this.#maySee(jobFacts(job)))) return details;
    return hideFields({
      ...details,
      explanation: hideInStatement(explanation),
      stream: stream && { ...stream, texts: [{ text: HIDDEN }], isCut: false },
      // The value of a `changed` entry only says which code path the job uses.
      steps: steps.map((step) =>
        step.value === undefined || step.kind === 'changed' ? step : { ...step, value: HIDDEN },
      ),
    });
  }
}

/** Returns a copy of a record in which the app's values are replaced, at any depth. A missing value stays missing. */
function hideFields<T>(record: T): T {
  if (Array.isArray(record)) return record.map(hideFields) as T;
  if (!isPlainObject(record) || isDate(record)) return record;
  return Object.fromEntries(
    Object.entries(record).map(([key, value]) => [
      key,
      HIDDEN_KEYS.has(key) && value !== undefined && value !== null ? HIDDEN : hideFields(value),
    ]),
  ) as T;
}

function hideInStatement<T extends Statement>(statement: Redacted<T>): T {
  return hideFields({ ...statement, sentence: statement[WITHOUT_VALUES]?.(HIDDEN) ?? HIDDEN });
}
