/**
 * Collects the node stats (`vitals`) that each heartbeat carries, such as hung handlers and the load of the connection
 * pool. `WorkerNode` calls this about once a second. Collecting makes no requests, and does not slow down jobs.
 */
import { errorMessage } from '../../errors/describe-error.js';
import type { EncryptionSource, EncryptionStatus } from '../../events/encryption-status.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClusterCoordinator } from '../../store/nodes/cluster-coordinator.js';
import type { StoreConnection } from '../../store/store.js';
import type { BeatVitals } from '../../store/nodes/membership.js';
import type { NodeVitals, PoolLoad } from '../../store/nodes/node-vitals.js';
import { type Clock, realTime } from '../../support/timing/clock.js';
import type { Executor } from '../execution/executor.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { HandlerTransactions } from '../execution/handler-transactions.js';
import type { SlotHolder } from '../buckets/running.js';
import { appListensFor } from '../basics/shutdown.js';
import { coordinatorHealth, type NodeReport } from './snapshot.js';

/**
 * A job is listed in the node stats only after it has run for this long. The run time of a shorter job is of no
 * interest.
 */
const LONG_JOB_MS = 1_000;
const MAX_LONG_JOBS = 200;
const MAX_STUCK_JOBS = 20;
/**
 * The pool counts as exhausted once callers have been waiting for connections for this long. A shorter wait is only a
 * burst.
 */
const EXHAUSTED_AFTER_MS = 3_000;
const SLOW_BOOT_MS = 10_000;
const MAX_FAULT_LENGTH = 1_000;
const MAX_LISTED = 5;
/** The stats are stored unencrypted, and the error of a transaction can come from a handler and quote its job's data. */
const WITHHELD_FAULT = "the error is in the node's health check, and is not stored because of encryption";

export interface NodeStatsCollectorParts {
  readonly store: Pick<StoreConnection, 'load'>;
  readonly transactions: Pick<HandlerTransactions, 'exhaustedPool' | 'limit'>;
  readonly settings: WorkerSettings;
  readonly coordinator: ClusterCoordinator;
  readonly executor: Executor;
  readonly served: Pick<ServedHandlers, 'chunkHandlers'>;
  readonly encryption: EncryptionSource | undefined;
  readonly clock: Clock;
}

export class NodeStatsCollector {
  readonly #beganMs: number;
  #poolFreeMs: number;
  #news: string | undefined;

  constructor(private readonly parts: NodeStatsCollectorParts) {
    this.#beganMs = this.#poolFreeMs = parts.clock.monotonicMs();
  }

  /**
   * Collects the node's current stats. `urgent` is true if they should be sent before the next regular heartbeat,
   * because a problem or a long-running job has started or ended.
   */
  take(
    report: NodeReport,
    holders: readonly SlotHolder[],
    booting: boolean,
  ): { vitals: BeatVitals; urgent: boolean } {
    const { clock, executor, settings, coordinator, store, transactions } = this.parts;
    const load = store.load?.();
    const { state, broker, detail = 'no reason given' } = coordinatorHealth(coordinator);
    const long = (counts: (holder: SlotHolder) => boolean): SlotHolder[] =>
      holders.filter((holder) => holder.ageMs >= LONG_JOB_MS && counts(holder)).slice(0, MAX_LONG_JOBS);
    const chunks = [...this.parts.served.chunkHandlers].map(([name, { chunk }]) => ({
      name,
      size: chunk.size,
      waitMs: chunk.waitMs,
    }));
    const encryption = this.parts.encryption?.status();
    const isChunkCall = ({ job, aborted }: SlotHolder): boolean =>
      !aborted && this.parts.served.chunkHandlers.has(job.name);
    const upMs = Math.round(clock.monotonicMs() - this.#beganMs);
    const vitals: NodeVitals = {
      pooled: load?.pooled ?? false,
      transactional: transactions.limit,
      clockMs: clock.now().getTime(),
      runningMs: Object.fromEntries(
        long(({ job }) => !job.started).map((holder) => [keyOf(holder), Math.round(holder.ageMs)]),
      ),
      awaitingTransaction: long((holder) => holder.awaitsTransaction).map(keyOf),
      chunks: chunks.length > 0 ? chunks : undefined,
      chunkCalls: chunks.length > 0 ? holders.filter(isChunkCall).map(({ job }) => job.lane) : undefined,
      aborted: executor.hungHandlers.report(0),
      hung: report.hung ?? [],
      stuck: report.stuck?.slice(0, MAX_STUCK_JOBS),
      blocked: report.blocked ?? [],
      lagMs: report.eventLoop?.worstMs ?? 0,
      faults: report.faults.standing,
      transactionFault:
        report.faults.transactions && (encryption ? WITHHELD_FAULT : report.faults.transactions),
      encryption: encryption && shortened(encryption),
      bootingMs: booting && upMs >= SLOW_BOOT_MS ? upMs : undefined,
      coordinatorFault: state === 'down' ? textOf(detail) : undefined,
      broker: broker && textOf(broker),
      exhaustedPool: this.#exhausted(transactions.exhaustedPool ?? load?.pool),
      diesOnSignal: !settings.shutdownSignals && !appListensFor('SIGTERM'),
    };
    return {
      vitals: { text: asciiJson(vitals), takenMs: realTime.monotonicMs() },
      urgent: this.#hasNews(vitals, long(isChunkCall).length),
    };
  }

  #exhausted(pool: PoolLoad | undefined): PoolLoad | undefined {
    const nowMs = this.parts.clock.monotonicMs();
    if (!pool?.waiting) this.#poolFreeMs = nowMs;
    return nowMs - this.#poolFreeMs >= EXHAUSTED_AFTER_MS ? pool : undefined;
  }

  #hasNews(
    {
      runningMs,
      awaitingTransaction = [],
      aborted,
      hung,
      blocked,
      exhaustedPool,
      transactionFault,
      encryption,
      bootingMs,
      diesOnSignal,
    }: NodeVitals,
    longChunkCalls: number,
  ): boolean {
    const known = this.#news;
    this.#news = [
      ...Object.keys(runningMs),
      ...awaitingTransaction,
      `chunks ${longChunkCalls}`,
      ...aborted.map(({ lane, count, stopped = [] }) => `aborted ${lane} ${count} ${stopped.join()}`),
      ...hung.map(({ lane, count }) => `hung ${lane} ${count}`),
      ...blocked.map(({ lane }) => `blocked ${lane}`),
      ...(exhaustedPool ? ['pool'] : []),
      ...(transactionFault ? ['transactions'] : []),
      ...(encryption ? [`encryption ${encryption.writes} ${encryption.problems.length}`] : []),
      ...(bootingMs ? ['booting'] : []),
      ...(diesOnSignal ? ['signal'] : []),
    ].join();
    return known !== undefined && known !== this.#news;
  }
}

function shortened({ writes, waitingFor, problems }: EncryptionStatus): EncryptionStatus {
  return {
    writes,
    waitingFor: waitingFor.slice(0, MAX_LISTED),
    problems: problems.slice(0, MAX_LISTED).map((problem) => problem.slice(0, MAX_FAULT_LENGTH)),
  };
}

const keyOf = ({ job }: SlotHolder): string => `${job.id}/${job.claimSeq}`;

/**
 * Returns a redacted and truncated string for a value from the coordinator. A coordinator can be the app's own code,
 * and may pass on an error object that it caught.
 */
function textOf(value: unknown): string {
  return errorMessage(value).slice(0, MAX_FAULT_LENGTH);
}

/**
 * Returns JSON with all non-ASCII characters escaped, so that a character that the database cannot store never fails a
 * heartbeat.
 */
function asciiJson(vitals: NodeVitals): string {
  return jsonText(vitals).replace(
    /[^ -~]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
