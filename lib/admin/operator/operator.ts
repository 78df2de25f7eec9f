/**
 * The service behind the command line and the dashboard. Both read user data through it, so that the data always passes
 * the `redact` hook. Both also make their changes through it, so that every action is recorded with the name of the
 * person who took it.
 */
import type {
  KeyRotation,
  RatchetEncryption,
  RotateKeyOptions,
} from '../../encryption/ratchet-encryption.js';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { cleanText, counted, showValue } from '../../errors/wording.js';
import type { BatchProgress } from '../../jobs/definition/batches.js';
import type { EnqueueNamedOptions } from '../../jobs/definition/enqueue-options.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import type { StepInfo } from '../../jobs/definition/steps.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { Redact } from '../../support/logging/redact-secrets.js';
import type { EncryptionStatus } from '../../events/encryption-status.js';
import type { NodeInfo } from '../../events/ratchet-monitor.js';
import { ARCHIVE_OPTION, TENANT_OPTION } from '../../jobs/rules/features.js';
import type { ArchiveStore } from '../../store/upkeep/archive-store.js';
import type { Examination, NodeFacts } from '../../store/operations/reason-store.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import type { Explanation, Finding } from '../../diagnosis/explanation.js';
import { describeMissedHeartbeats } from '../../diagnosis/nodes.js';
import { readFilter, readPage } from '../../client/job-arguments.js';
import type { JobInfo } from '../../client/job-info.js';
import type {
  RecurringOccurrence,
  RecurringScheduleInfo,
  RecurringSchedulePage,
} from '../../client/schedules/schedule-info.js';
import type { ListSchedulesOptions, OccurrencesOptions } from '../../client/schedules/schedule-types.js';
import { explainHeldJob } from '../../client/enqueue/spool/spool-reasons.js';
import { newId } from '../../support/randomness.js';
import type { SearchPage } from '../statistics/ratchet-statistics.js';
import type { ActionLog, LoggedAction } from '../../store/operations/action-log.js';
import type { JobLogLine } from '../../store/jobs/job-logs.js';
import { type ExecutionView, narrowedTo, type PageRequest } from '../../store/jobs/job-control.js';
import type { LimitInfo, LimitKeyInfo } from '../../store/limits/limit-store.js';
import type { DeadLetterSummary, StatisticsStore } from '../../store/operations/statistics-store.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import { realTime } from '../../support/timing/clock.js';
import type { Action, ActionOutcome, Actor } from './action.js';
import { interruptedSentence, outgrownSentence, startedSentence } from './action-words.js';
import { performAction } from './perform-action.js';
import { previewAction } from './preview-action.js';
import type { Services } from './services.js';
import { type PreviewedJob, withPayloadPreviews } from './payload-preview.js';
import type { TenantRemoval, TenantRemover } from '../../client/tenants/tenant-remover.js';
import { tenantField, type TenantId, tenantText } from '../../jobs/rules/tenants.js';
import { withMessages } from './preview-messages.js';
import { type Redacted, Redaction } from './redaction.js';
import { type StreamTail, streamTailOf } from './stream-tail.js';
import { type Timeline, timelineOf } from './timeline.js';
import { defined } from '../../support/collections/defined.js';
import { keysOf } from './blocked-keys.js';
import { checkSignalScope } from './signal-action.js';

export interface OperatorParts extends Services {
  readonly events: EngineEvents;
  readonly remover: TenantRemover;
  /** True if this process has the option `context.tenant`. */
  readonly hasTenants: boolean;
  readonly redact: Redact;
  readonly searcher: Pick<StatisticsStore, 'search'>;
  readonly streams: Pick<StreamStore, 'outlines' | 'read'>;
  readonly log: ActionLog;
  readonly encryption: RatchetEncryption;
  /** Supplies the state of encryption on each node. Undefined if the database cannot be encrypted. */
  readonly examination: Pick<Examination, 'nodes'> | undefined;
  /** The parts of the store that show whether archiving is on, and turn it off. */
  readonly archiving: {
    readonly archive: ArchiveStore;
    readonly examination: Pick<Examination, 'nodes'>;
  };
}

export interface ShownNode extends NodeInfo {
  /** How the node stores new values. Absent if the node lacks the option `encryption`, or has not reported yet. */
  readonly encryption?: EncryptionStatus['writes'];
  /** Says when the node's jobs will be rescued. Set if the node has missed heartbeats, but is not `stale` yet. */
  readonly warning?: string;
}

/** Everything that is known about a job. For an unknown id, only `explanation` has content. */
export interface JobDetails extends Timeline {
  readonly job: JobInfo | undefined;
  /** The job's last 100 executions. */
  readonly executions: readonly ExecutionView[];
  readonly logs: readonly JobLogLine[];
  /** Undefined if the job has emitted nothing. */
  readonly stream: StreamTail | undefined;
  readonly explanation: Redacted<Explanation>;
}

export interface PreviewedPage extends SearchPage {
  readonly jobs: readonly PreviewedJob[];
}

export interface ScheduleDetails {
  /** `undefined` if the schedule was deleted while it was being read. */
  readonly schedule: RecurringScheduleInfo | undefined;
  readonly occurrences: readonly RecurringOccurrence[];
}

export interface LimitDetails {
  readonly limit: LimitInfo;
  /** The busiest keys of the limit, or only the requested key. */
  readonly keys: readonly LimitKeyInfo[];
}

interface NamedJob {
  readonly name: string;
  readonly payload: unknown;
  readonly options: EnqueueNamedOptions<never>;
  readonly tenant: TenantId | undefined;
}

const MAX_ACTOR_BYTES = 200;
const MAX_EXECUTIONS = 100;
const HINT_SEARCH_MS = 2_000;
const DEFAULT_MAX_STEPS = 200;

export class Operator {
  readonly #logger: EngineLogger;
  readonly #parts: OperatorParts;
  readonly #redaction: Redaction;

  constructor(parts: OperatorParts) {
    this.#parts = parts;
    this.#logger = parts.events.logger.named('RatchetOperator');
    this.#redaction = new Redaction(parts.redact, this.#logger);
  }

  /**
   * Describes what an action would do, without changing anything. A large number of jobs is estimated, unless `exact`
   * is set.
   */
  async preview(action: Action, { exact = false } = {}): Promise<ActionOutcome> {
    const preview = await previewAction(this.#parts, action, exact);
    return withMessages(preview, action, this.#parts.statistics, this.#redaction);
  }

  /** True if the action is a signal for which a job is waiting now. */
  async isAwaited(action: Action): Promise<boolean> {
    return action.kind === 'signal' && (await checkSignalScope(this.#parts.steps, action)).isAwaited;
  }

  /**
   * Performs an action and records who took it.
   *
   * @param signal - Stops a bulk action early.
   * @throws `JOB_NOT_FOUND`, or any error of the service that performs the action.
   */
  async act(action: Action, by: Actor, signal?: AbortSignal): Promise<ActionOutcome> {
    const id = newId();
    const tenant = await this.#tenantOf(action);
    const toEvent = (sentence: string): OperatorActedEvent => eventOf(action.kind, by, sentence);
    // Record that a bulk action has started. A failure of this write is ignored, because `#record` writes the same
    // entry again after the action, and logs a warning if that fails.
    if ('filter' in action)
      await this.#parts.log.record(id, toEvent(startedSentence(action)), tenant).catch(() => undefined);
    try {
      const outcome = await performAction(this.#parts, action, signal);
      await this.#record(id, toEvent(outcome.sentence), tenant);
      return outcome;
    } catch (error) {
      if (isRatchetError(error, 'BULK_INTERRUPTED'))
        await this.#record(id, toEvent(interruptedSentence(action, error)), tenant);
      if (isRatchetError(error, 'PREVIEW_OUTDATED'))
        await this.#record(id, toEvent(outgrownSentence(action)), tenant);
      throw error;
    }
  }

  /** Returns the tenant that an action names, directly or through a schedule. `removeTenant` deletes such actions. */
  async #tenantOf(action: Action): Promise<string | undefined> {
    let target: unknown = 'filter' in action ? action.filter : action;
    if (action.kind.split('_')[1] === 'schedule' && 'id' in action && action.id)
      target = await this.#parts.recurring.get(action.id).catch(() => undefined);
    return tenantText(tenantField(target, 'tenant'));
  }

  /** Removes a tenant, and records who did so. The record must not name the tenant, whose id would otherwise remain. */
  async removeTenant(
    tenant: string,
    by: Actor,
    field?: string,
  ): Promise<TenantRemoval & { sentence: string }> {
    const removal = await this.#parts.remover.remove(tenant, { scanContexts: field !== undefined }, field);
    const { schedules, jobs, records, left, uncheckedLimits } = removal;
    const summary =
      schedules + jobs + records + left === 0
        ? 'Found nothing to remove for a tenant.'
        : `Removed ${counted(schedules, 'schedule')}, ${counted(jobs, 'job')} and ${counted(records, 'other record')} of a tenant.` +
          (left > 0 ? ` ${counted(left, 'job is', 'jobs are')} left, so repeat this later.` : '');
    const sentence = uncheckedLimits
      ? `${summary} Keys of the tenant can remain in ${counted(uncheckedLimits.length, 'global limit')}.`
      : summary;
    await this.#record(newId(), eventOf('remove_tenant', by, sentence));
    return { ...removal, sentence };
  }

  /** Enqueues a job, and records who did so. The record must not contain the payload. */
  async enqueue(job: NamedJob, by: Actor): Promise<ActionOutcome & { jobId: string }> {
    const { name, payload, options, tenant } = job;
    const scheduler = tenant === undefined ? this.#parts.scheduler : this.#parts.scheduler.forTenant(tenant);
    const { id, created, status } = await scheduler.enqueueNamed(name, payload, options);
    const { lane, priority, version } = options;
    const settings = defined({ name, lane, priority, version, tenant });
    const shown = Object.entries(settings).map(([key, value]) => `${key} ${showValue(value)}`);
    const sentence = created
      ? `Enqueued job ${id} (${shown.join(', ')}).${payload === undefined ? ' The job has no payload.' : ''}`
      : `No job was created, because job ${id} already has this idempotency key.${status ? ` Its status is ${status}.` : ''}`;
    await this.#record(newId(), eventOf('enqueue', by, sentence), tenantText(tenant));
    return { sentence, changed: Number(created), jobId: id };
  }

  async liveNodes(): Promise<NodeFacts[]> {
    const { cluster } = await this.#parts.archiving.examination.nodes();
    return cluster.nodes.filter(({ silent }) => !silent);
  }

  /** True if the app has the option `context.tenant`. The command line has no options, so the nodes count too. */
  async hasTenants(): Promise<boolean> {
    if (this.#parts.hasTenants) return true;
    return (await this.liveNodes()).some(({ features }) => features?.includes(TENANT_OPTION));
  }

  /** Rotates the encryption key, and records who did so. */
  async rotateKey(options: RotateKeyOptions, by: Actor): Promise<KeyRotation & { sentence: string }> {
    const rotation = await this.#parts.encryption.rotateKey(options);
    const sentence = rotationSentence(rotation);
    await this.#record(newId(), eventOf('rotate_key', by, sentence));
    return { ...rotation, sentence };
  }

  /** Says whether archiving is on, and which live nodes have the option `retention.archive`. */
  async archiving(): Promise<{ isOn: boolean; nodes: string[] }> {
    const nodes = await this.liveNodes();
    return {
      isOn: (await this.#parts.archiving.archive.state()) !== undefined,
      nodes: nodes.flatMap(({ id, features }) => (features?.includes(ARCHIVE_OPTION) ? id : [])),
    };
  }

  /** Turns archiving off, records who did that, and returns the recorded sentence. */
  async stopArchiving(by: Actor): Promise<string> {
    await this.#parts.archiving.archive.turnOff();
    const sentence = 'Turned archiving off. Retention now deletes expired jobs without archiving them.';
    await this.#record(newId(), eventOf('stop_archiving', by, sentence));
    return sentence;
  }

  /** Adds the state of encryption, which each node reports with its heartbeats, and a warning about missed heartbeats. */
  async withHeartbeatFacts(nodes: readonly NodeInfo[]): Promise<readonly ShownNode[]> {
    // The list of nodes is useful without that state, and `diagnose` reports a check that fails.
    const facts = await this.#parts.examination?.nodes().catch(() => undefined);
    if (!facts) return nodes;
    const factsById = new Map(facts.cluster.nodes.map((node) => [node.id, node]));
    return nodes.map((node) => {
      const known = factsById.get(node.id);
      const warning = known && describeMissedHeartbeats(known, facts.now);
      return { ...node, ...defined({ encryption: known?.vitals?.encryption?.writes, warning }) };
    });
  }

  /** Returns the recorded actions, newest first. */
  async actions(options?: { readonly limit?: number | undefined }): Promise<readonly LoggedAction[]> {
    const { limit } = readPage('actions', options);
    // Recorded actions are not passed to the `redact` hook. They contain only names, lanes, tags and keys, and the hook
    // would mistake a name such as `auth:login` for a secret.
    return await this.#parts.log.latest(limit);
  }

  async job(id: string, maxSteps = DEFAULT_MAX_STEPS): Promise<JobDetails> {
    const { scheduler } = this.#parts;
    const [job, own] = await Promise.all([scheduler.get(id), scheduler.explain(id)]);
    const explanation = (own.reason === 'not_found' ? await explainHeldJob(scheduler, id) : undefined) ?? own;
    const [executions, logs, records, stream] = job
      ? await Promise.all([
          scheduler.executions(id, { last: MAX_EXECUTIONS }),
          scheduler.logs(id),
          scheduler.steps(id, { results: maxSteps }),
          streamTailOf(this.#parts.streams, job, this.#redaction),
        ])
      : [[], [], []];
    return {
      ...this.#redaction.of({ job }),
      explanation: this.#redaction.ofStatement(explanation, job?.name),
      executions: await this.#redaction.ofEach(executions, job?.name),
      logs: await this.#redaction.ofEach(logs, job?.name),
      stream,
      ...(job ? await this.#timeline(job, records, maxSteps) : { steps: [], earlierSteps: 0 }),
    };
  }

  /** @throws `JOB_NOT_FOUND` */
  async steps(id: string, maxSteps = DEFAULT_MAX_STEPS): Promise<Timeline> {
    const job = await this.#parts.scheduler.get(id);
    if (!job) throw ratchetError('JOB_NOT_FOUND', id);
    return this.#timeline(job, await this.#parts.scheduler.steps(id, { results: maxSteps }), maxSteps);
  }

  /** @throws `BATCH_NOT_FOUND` */
  async batch(id: string): Promise<BatchProgress> {
    return await this.#parts.scheduler.batch(id).progress();
  }

  #timeline(job: JobInfo, records: readonly StepInfo[], maxSteps: number): Promise<Timeline> {
    // The batch may not exist yet, because the parent job records its `ctx.all` step before it creates the batch.
    const progressOf = (id: string) =>
      this.batch(id).catch((error: unknown) => {
        if (isRatchetError(error, 'BATCH_NOT_FOUND')) return undefined;
        throw error;
      });
    return timelineOf({ job, records, redaction: this.#redaction, progressOf }, maxSteps);
  }

  async jobs(filter?: JobFilter, options?: FindOptions): Promise<SearchPage> {
    return this.#redaction.of(await this.#parts.statistics.search(filter, options));
  }

  /**
   * Returns a job that matches the filter apart from its tags, and that no node may have given its definition's tags yet.
   * The result is only for a hint, so this searches the newest jobs for `HINT_SEARCH_MS`, and ignores a failure.
   */
  async untaggedJob(filter: JobFilter): Promise<Pick<JobInfo, 'id' | 'name'> | undefined> {
    const query = narrowedTo(['pending', 'waiting', 'paused', 'canceled'], readFilter('find', filter));
    const endMs = realTime.monotonicMs() + HINT_SEARCH_MS;
    for (let request: PageRequest = { limit: 1 }; ;) {
      const page = await this.#parts.searcher
        .search({ ...query, tags: [], untagged: {} }, request)
        .catch(() => undefined);
      if (!page?.before || page.jobs.length > 0 || realTime.monotonicMs() > endMs) return page?.jobs[0];
      request = { limit: 1, before: page.before };
    }
  }

  /** Works like `jobs`, and adds a short preview of each job's redacted payload. */
  async jobsWithPreviews(filter?: JobFilter, options?: FindOptions): Promise<PreviewedPage> {
    const page = await this.jobs(filter, options);
    return { ...page, jobs: await withPayloadPreviews(page.jobs, this.#parts.statistics, this.#redaction) };
  }

  /** Loads the listed jobs again with the fields that lists leave out: payloads, results and complete errors. */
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

  async findings(): Promise<readonly Redacted<Finding>[]> {
    const findings = await this.#parts.scheduler.diagnose();
    return Promise.all(findings.map((finding) => this.#redactFinding(finding)));
  }

  async #redactFinding(finding: Finding): Promise<Redacted<Finding>> {
    const { fault, schedule: id } = finding.data;
    const schedule =
      fault !== undefined && typeof id === 'string' ? await this.#parts.recurring.get(id) : undefined;
    return this.#redaction.ofStatement(finding, schedule?.job.name);
  }

  /** @throws `RECURRING_SCHEDULE_NOT_FOUND` */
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

  /** Reads the database's clock. No cache answers this, so a failure shows that the database is away. */
  now(): Promise<Date> {
    return this.#parts.store.now();
  }

  limits(): Promise<readonly LimitInfo[]> {
    return this.#parts.limits.forAllTenants().list();
  }

  /**
   * Returns a limit with its keys. Like business keys, limit keys are not redacted, because operators need them to
   * filter and act.
   *
   * @throws `LIMIT_NOT_FOUND`
   */
  async limit(
    name: string,
    options?: {
      readonly key?: string | undefined;
      readonly tenant?: string | undefined;
      readonly limit?: number | undefined;
    },
  ): Promise<LimitDetails> {
    const limits = this.#parts.limits.forAllTenants();
    const limit = await limits.get(name);
    return { limit, keys: await keysOf(limits, limit, options ?? {}) };
  }

  /**
   * Logs, emits and stores a completed action. Never rejects, because an operator who saw an error would repeat the
   * action.
   */
  async #record(id: string, act: OperatorActedEvent, tenant?: string): Promise<void> {
    this.#logger.log(`${showValue(act.actor, MAX_ACTOR_BYTES)} (${act.via}): ${act.sentence}`);
    this.#parts.statistics.refresh();
    this.#parts.events.emit('operator_acted', act);
    await this.#parts.log.record(id, act, tenant).catch((error: unknown) => {
      this.#logger.warn('ACTION_NOT_SAVED', { error });
    });
  }
}

function eventOf(kind: string, { actor, via }: Actor, sentence: string): OperatorActedEvent {
  return { actor: cleanText(actor, MAX_ACTOR_BYTES), via, kind, sentence: cleanText(sentence) };
}

function rotationSentence({ dataKey, wrappedBy, rewrapped, skipped }: KeyRotation): string {
  const wrapper = wrappedBy === undefined ? 'The KMS' : `The key ${showValue(wrappedBy)}`;
  return (
    `Rotated the encryption key. ${wrapper} now wraps the new data key ${dataKey} and ${counted(rewrapped, 'older data key')}.` +
    (skipped.length > 0
      ? ` Skipped ${counted(skipped.length, 'data key')} that could not be unwrapped: ${skipped.join(', ')}.`
      : '')
  );
}
