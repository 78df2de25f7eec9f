/**
 * Gathers the chunks of one call of `runNext` or `drain`, by the same rules as a real node. Gathered jobs are claimed,
 * so none may be left here when that call returns.
 */
import { endWaitsAtFullLimits } from '../worker/chunks/full-limits.js';
import { hasChunk, type Chunk, Gathering, keyedOf } from '../worker/chunks/gathering.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { alignTenant } from '../jobs/rules/tenants.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { ClaimedJob } from '../store/queue/exchange.js';
import type { Clock } from '../support/timing/clock.js';
import { Suspects } from '../worker/buckets/slots.js';
import type { JobSource } from './job-source.js';
import { isWaitingToRun } from './nothing-due.js';
import { decodePayload } from '../jobs/values/stored-payload.js';
import { PayloadDecoder } from '../store/jobs/payload-decoder.js';

export interface TestChunksParts {
  readonly handlers: HandlerRegistry;
  readonly source: JobSource;
  readonly clock: Clock;
  readonly settings: Pick<WorkerSettings, 'maxRetries' | 'context'>;
}

export class TestChunks {
  readonly #gathering: Gathering;
  readonly #payloads: PayloadDecoder;

  constructor(private readonly parts: TestChunksParts) {
    this.#gathering = new Gathering(parts.clock, parts.settings.maxRetries, () => undefined);
    this.#payloads = new PayloadDecoder(parts.source.store.jobs);
  }

  /** The milliseconds until the `wait` of the next chunk is over, or `Infinity` if no chunk is gathering. */
  get dueInMs(): number {
    return Math.min(...this.#gathering.chunks().map((chunk) => this.#dueInMs(chunk)));
  }

  /** Adds a claimed job to its chunk, and returns that chunk. Returns `undefined` if the job runs by itself. */
  async gather(job: ClaimedJob): Promise<Chunk | undefined> {
    const { handlers, clock } = this.parts;
    const handler = handlers.find(job.name);
    if (!hasChunk(handler) || Suspects.is(job)) return undefined;
    const keyed = await keyedOf(handler, job, () => this.#payloads.decode(handler.definition, job));
    return this.#gathering.add(handler, job, keyed, clock.monotonicMs());
  }

  /**
   * Returns the ids of the waiting jobs that have the key and size of `chunk`, or `undefined` if every job of the handler fits.
   * A job of another key must not be claimed, because releasing it again would count as an execution.
   */
  async candidatesFor({ handler, key, tenant, size }: Chunk): Promise<string[] | undefined> {
    const field = this.parts.settings.context?.tenant;
    if (!handler.chunk.key && !handler.chunk.split && !field) return undefined;
    const ids: string[] = [];
    for (const job of await this.parts.source.jobs()) {
      if (job.name !== handler.definition.name || !isWaitingToRun(job)) continue;
      const keyed = await keyedOf(handler, alignTenant(job, field), () =>
        decodePayload(handler.definition, job),
      );
      if (
        keyed &&
        keyed.key === key &&
        keyed.tenant === tenant &&
        this.#gathering.sizeFor(handler, job) === size
      )
        ids.push(job.id);
    }
    return ids;
  }

  /** Ends the wait of the chunks that a limit keeps from growing. */
  async checkLimits(): Promise<void> {
    await endWaitsAtFullLimits(this.#gathering, this.parts.source.store.limits);
  }

  /** Removes and returns a chunk that needs no more jobs, such as a full chunk. */
  takeComplete(): Chunk | undefined {
    return this.take(this.#gathering.due.find(({ isComplete }) => isComplete));
  }

  /** Removes and returns the chunk whose `wait` ends first. */
  takeNext(): Chunk | undefined {
    const chunks = this.#gathering.chunks().map((chunk) => ({ chunk, dueInMs: this.#dueInMs(chunk) }));
    return this.take(chunks.sort((one, other) => one.dueInMs - other.dueInMs)[0]?.chunk);
  }

  /** Removes and returns the chunk, unless all of its jobs were canceled. */
  take(chunk: Chunk | undefined): Chunk | undefined {
    if (!chunk?.jobs.length) return undefined;
    this.#gathering.take(chunk);
    return chunk;
  }

  takeJobs(which: (job: ClaimedJob) => boolean = () => true): ClaimedJob[] {
    return this.#gathering.takeJobs(which);
  }

  #dueInMs(chunk: Chunk): number {
    const { handler, openedMs } = chunk;
    if (this.#gathering.due.includes(chunk)) return 0;
    // As on a real node, jobs that already count against a rate limit do not wait.
    if (handler.definition.limits?.some(({ rateLimit }) => rateLimit)) return 0;
    return Math.max(0, openedMs + handler.chunk.waitMs - this.parts.clock.monotonicMs());
  }
}
