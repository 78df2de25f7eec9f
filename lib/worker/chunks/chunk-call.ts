/**
 * Makes one call of a handler for all jobs of a chunk. Each job has an ordinary `Execution`, whose handler is a
 * stand-in that joins the call. So timeouts, retries, cancels and the fence work as for any other job.
 * `RunningJobs` and the test kit start the call. No job may get its outcome before the handler has ended.
 */
import { CHUNK_UNMATCHED } from '../../errors/table/result-errors.js';
import type { ChunkItem } from '../../jobs/definition/chunks.js';
import type { ChunkHandler, RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { JobContextOptions } from '../../jobs/definition/job-hooks.js';
import { UnknownResult } from '../../jobs/values/result-codec.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { ExecutionContext, runInJob } from '../execution/context.js';
import { copyOf, runInSavedContext } from '../execution/hooks.js';
import { ExecutionLog } from '../execution/outcome.js';
import { sharedPart, WholeChunkContext } from './chunk-context.js';
import { ChunkEntries, rejectionsIn } from './chunk-results.js';
import { loggerOfJob } from '../../jobs/current-job.js';
import { contextAs, tenantField, type TenantId } from '../../jobs/rules/tenants.js';
import { chunkKeyOf, type HandlerWithChunk } from './gathering.js';

/** One job of the call. `resolve` and `reject` settle the promise that the job's execution awaits. */
interface Participant {
  readonly item: ChunkItem;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
  failure: { readonly error: unknown } | undefined;
}

export class ChunkCall {
  readonly #participants: Participant[] = [];
  /** The participants' jobs that have not been aborted. */
  readonly #wanted = new Set<ClaimedJob>();
  /** The array that the handler receives. The handler may sort or empty it. */
  readonly #items: ChunkItem[] = [];
  /** For each job that first stores a mark or continues a stream, resolves when the job has joined, or will never join. */
  readonly #joining: Promise<unknown>[] = [];
  readonly #delayListeners: ((othersJoined: Promise<unknown>) => void)[] = [];
  #standIns = 0;
  #hasEnded = false;
  #hasExplainedFailure = false;

  /** @param size - How many jobs the chunk could have had. `split` lowers this number. */
  constructor(
    private readonly handler: HandlerWithChunk,
    private readonly size = handler.chunk.size,
  ) {}

  /** Returns the handler for the execution of one job. A job whose execution never invokes it is left out. */
  standInFor(job: ClaimedJob, payload: unknown): RegisteredHandler {
    const { definition, owner, chunk } = this.handler;
    let wasLast = false;
    const noteAbort = (): boolean => (wasLast ||= this.#wanted.delete(job) && this.#wanted.size === 0);
    let participant: Participant | undefined;
    const noteFailed = (): void => participant && this.#explainFailure(participant);
    let onJoined: (() => void) | undefined;
    const joinLate = (calling: Promise<unknown>): void =>
      void this.#joining.push(Promise.race([calling, new Promise<void>((resolve) => (onJoined = resolve))]));
    this.#standIns += 1;
    return {
      definition,
      owner,
      chunk,
      member: {
        payload,
        isFirst: this.#standIns === 1,
        noteAbort,
        noteFailed,
        joinLate,
        whenDelayed: (listener) => void this.#delayListeners.push(listener),
      },
      invoke: (_, context) => {
        this.#wanted.add(job);
        const outcome = this.join(payload, context);
        participant = this.#participants.at(-1);
        onJoined?.();
        return outcome;
      },
    };
  }

  /** Adds a job to the call. The promise settles with that job's result or error when the handler has ended. */
  join(payload: unknown, ctx: JobContext): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const fail = (error: unknown): void => {
        if (!this.#hasEnded) participant.failure ??= { error: error ?? new Error(NO_ERROR) };
        else
          logOf(ctx).warn('CALLED_TOO_LATE', { call: 'fail()', when: 'the handler of the chunk had ended' });
      };
      const item = { payload, ctx, fail, context: copyOf(ExecutionContext.savedWith(ctx)) };
      const participant: Participant = { item, resolve, reject, failure: undefined };
      this.#participants.push(participant);
      this.#items.push(item);
    });
  }

  /**
   * Calls the handler for the jobs that have joined, in a new async context. `context.run` restores only what was
   * saved with all of them, so that no job runs as another job's tenant. `run` is called even if that is nothing, because
   * it may hold a check of the app.
   *
   * @param onCalled - Is told at least once that the handler has been called, or will never be called.
   */
  start(hooks: JobContextOptions | undefined, onCalled = (): void => undefined): void {
    if (this.#joining.length > 0) {
      const joined = Promise.allSettled(this.#joining.splice(0));
      for (const listener of this.#delayListeners) listener(joined);
      return void joined.then(() => this.start(hooks, onCalled));
    }
    if (this.#participants.length === 0) return onCalled();
    const context = this.#newContext();
    const saved = hooks && sharedPart(this.#participants.map(({ item }) => item.context));
    if (this.size < this.handler.chunk.size && context.failures === 0)
      logOf(context).warn('CHUNK_WITHOUT_RETRIES', { handler: this.handler.owner });
    const around = (call: () => unknown): unknown => {
      const callAndNotify = (): unknown => {
        try {
          return call();
        } finally {
          onCalled();
        }
      };
      return hooks
        ? runInSavedContext(hooks, this.#withTenant(saved, hooks.tenant), context, callAndNotify)
        : callAndNotify();
    };
    void runInJob(context, () => this.#run(context, around).then(onCalled));
  }

  /** The jobs may spell their tenant differently, as `7` and `'7'`, and the shared context then lacks the tenant. */
  #withTenant(shared: unknown, field: string | undefined): unknown {
    const { ctx, context } = (this.#participants[0] as Participant).item;
    if (field === undefined || ctx.tenant === undefined) return shared;
    return contextAs(tenantField(context, field) as TenantId, shared, field);
  }

  /** Calls the handler in the current async context, which the execution of the only job has set up. */
  startAlone(): void {
    void this.#run(this.#newContext(), (call) => call());
  }

  #newContext(): WholeChunkContext {
    const entries = new ChunkEntries(
      () => this.#itemsInOrder(),
      () => this.#reportedErrors(),
    );
    return new WholeChunkContext(
      this.#participants.map(({ item }) => item.ctx),
      entries.finish,
    );
  }

  #reportedErrors(): Set<unknown> {
    return new Set(this.#participants.flatMap(({ failure }) => (failure ? [failure.error] : [])));
  }

  /** Returns the items in the order to which the entries of a returned array refer. */
  #itemsInOrder(): readonly ChunkItem[] {
    const isWhole = this.#items.length === this.#participants.length;
    return isWhole ? this.#items : this.#participants.map(({ item }) => item);
  }

  /** Never rejects. */
  async #run(context: WholeChunkContext, around: (call: () => unknown) => unknown): Promise<void> {
    let results: ReadonlyMap<unknown, unknown> | undefined;
    let thrown: Participant['failure'];
    try {
      results = this.#resultsOf(await around(() => this.handler.chunk.call(this.#items, context)));
    } catch (error) {
      thrown = { error };
    }
    await context.cleanUp();
    this.#hasEnded = true;
    for (const { item, resolve, reject, failure = thrown } of this.#participants) {
      if (failure) reject(failure.error);
      else resolve(results?.get(item));
    }
  }

  /**
   * Returns the result of each item, if the handler has returned an array.
   *
   * @throws a rejection in the value that does not show which job has failed, unless it was passed to `fail`.
   */
  #resultsOf(returned: unknown): Map<unknown, unknown> | undefined {
    if (returned === undefined) return undefined;
    const items = this.#itemsInOrder();
    if (Array.isArray(returned) && returned.length === items.length)
      return new Map(items.map((item, index) => [item, returned[index]]));
    const reported = this.#reportedErrors();
    for (const error of rejectionsIn(returned)) if (!reported.has(error)) throw error;
    return Array.isArray(returned) ? new Map(items.map((item) => [item, UNMATCHED])) : undefined;
  }

  /** Says how to save the good jobs, if a job has failed permanently by an error of the whole call. */
  #explainFailure({ item, failure }: Participant): void {
    const all = this.#participants;
    if (this.#hasExplainedFailure || all.length === 1) return;
    if (failure && all.some((other) => other.failure?.error !== failure.error)) return;
    this.#hasExplainedFailure = true;
    const { owner, chunk } = this.handler;
    const fix = chunk.split
      ? 'An error that is not retried cannot split the chunk, so call fail() on the bad item instead of throwing.'
      : 'To fail only that job, call fail() on its item, or set split: true in the option chunk, ' +
        'which retries in smaller chunks.';
    logOf(item.ctx).warn('CHUNK_FAILED', { handler: owner, count: all.length, fix });
  }
}

const UNMATCHED = new UnknownResult(CHUNK_UNMATCHED);
const NO_ERROR = 'The handler called fail() without an error.';

function logOf(context: JobContext): ExecutionLog {
  const { jobId, name, tenant } = context;
  return new ExecutionLog({ id: jobId, name, tenant }, loggerOfJob(context));
}

/**
 * Turns a handler into one that takes chunks. Its `invoke` runs a chunk of one job. That is used for a job that must
 * run alone, such as a job whose key function throws.
 */
export function withChunks<Handler extends RegisteredHandler>(plain: Handler, chunk: ChunkHandler): Handler {
  const handler: Handler & HandlerWithChunk = {
    ...plain,
    chunk,
    invoke: (payload: unknown, context: JobContext) => {
      const origin = { tenant: context.tenant, context: ExecutionContext.savedWith(context) };
      chunkKeyOf(plain.definition.name, chunk, payload, origin);
      const call = new ChunkCall(handler);
      const outcome = call.join(payload, context);
      call.startAlone();
      return outcome;
    },
  };
  return handler;
}
