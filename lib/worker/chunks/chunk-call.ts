/**
 * Makes one call of a handler for all jobs of a chunk. Each job has an ordinary `Execution`, whose handler is a
 * stand-in that joins the call. So timeouts, retries, cancels and the fence work as for any other job.
 * `RunningJobs` and the test kit start the call. No job may get its outcome before the handler has ended.
 */
import { counted } from '../../errors/wording.js';
import type { ChunkItem } from '../../jobs/chunks.js';
import type { ChunkHandler, RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobContext } from '../../jobs/job-definition.js';
import { extrasOf } from '../../jobs/job-extras.js';
import type { JobContextHooks } from '../../jobs/job-hooks.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { Throttle } from '../../support/logging/throttle.js';
import { runInJob } from '../execution/context.js';
import { runInSavedContext } from '../execution/hooks.js';
import { ExecutionLog } from '../execution/outcome.js';
import { sharedPart, WholeChunkContext } from './chunk-context.js';
import { chunkKeyOf, type HandlerWithChunk } from './gathering.js';

/** One job of the call. `resolve` and `reject` settle the promise that the job's execution awaits. */
interface Participant {
  readonly item: ChunkItem;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
  failure: { readonly error: unknown } | undefined;
}

const resultWarnings = new Throttle();

export class ChunkCall {
  readonly #participants: Participant[] = [];
  /** The contexts that were saved with the participants' jobs. */
  readonly #saved: unknown[] = [];
  /** The participants' jobs that have not been aborted. */
  readonly #wanted = new Set<ClaimedJob>();
  #standIns = 0;
  #hasEnded = false;

  constructor(private readonly handler: HandlerWithChunk) {}

  /** Returns the handler for the execution of one job. A job whose execution never invokes it is left out. */
  standInFor(job: ClaimedJob, payload: unknown): RegisteredHandler {
    const { definition, owner, chunk } = this.handler;
    let wasLast = false;
    const noteAbort = (): boolean => (wasLast ||= this.#wanted.delete(job) && this.#wanted.size === 0);
    this.#standIns += 1;
    return {
      definition,
      owner,
      chunk,
      member: { payload, isFirst: this.#standIns === 1, noteAbort },
      invoke: (_, context) => {
        this.#wanted.add(job);
        this.#saved.push(extrasOf(job.metadata)?.context);
        return this.join(payload, context);
      },
    };
  }

  /** Adds a job to the call. The promise settles with that job's result or error when the handler has ended. */
  join(payload: unknown, ctx: JobContext): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const fail = (error: unknown): void => {
        if (!this.#hasEnded) participant.failure ??= { error: error ?? new Error(NO_ERROR) };
        else logOf(ctx).warn(LATE_FAIL);
      };
      const participant: Participant = { item: { payload, ctx, fail }, resolve, reject, failure: undefined };
      this.#participants.push(participant);
    });
  }

  /**
   * Calls the handler for the jobs that have joined, in a new async context. `context.run` restores only what was
   * saved with all of them, so that no job runs as another job's tenant.
   *
   * @param onCalled - Is told at least once that the handler has been called, or will never be called.
   */
  start(hooks: JobContextHooks | undefined, onCalled = (): void => undefined): void {
    if (this.#participants.length === 0) return onCalled();
    const context = this.#newContext();
    const saved = hooks && sharedPart(this.#saved);
    // If no job has a saved context, `run` is called with `undefined`, as it is for a single job.
    const isRestored = hooks && (saved !== undefined || this.#saved.every((one) => one === undefined));
    const around = (call: () => unknown): unknown => {
      const callAndTell = (): unknown => {
        try {
          return call();
        } finally {
          onCalled();
        }
      };
      return isRestored ? runInSavedContext(hooks, saved, context, callAndTell) : callAndTell();
    };
    void runInJob(context, () => this.#run(context, around).then(onCalled));
  }

  /** Calls the handler in the current async context, which the execution of the only job has set up. */
  startAlone(): void {
    void this.#run(this.#newContext(), (call) => call());
  }

  #newContext(): WholeChunkContext {
    return new WholeChunkContext(this.#participants.map(({ item }) => item.ctx));
  }

  /** Never rejects. */
  async #run(context: WholeChunkContext, around: (call: () => unknown) => unknown): Promise<void> {
    const items = this.#participants.map(({ item }) => item);
    let results: ReadonlyMap<unknown, unknown> | undefined;
    let thrown: Participant['failure'];
    try {
      results = this.#resultsOf(await around(() => this.handler.chunk.call(items, context)), items, context);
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
   * Returns the result of each item, if the handler has returned one for each.
   *
   * @param items - The array that the handler received. The handler may have sorted or emptied it.
   */
  #resultsOf(
    returned: unknown,
    items: readonly ChunkItem[],
    context: JobContext,
  ): Map<unknown, unknown> | undefined {
    if (returned === undefined) return undefined;
    const { length } = this.#participants;
    if (Array.isArray(returned) && returned.length === length) {
      const inOrder = items.length === length ? items : this.#participants.map(({ item }) => item);
      return new Map(inOrder.map((item, index) => [item, returned[index]]));
    }
    const { owner, definition } = this.handler;
    if (definition.history !== 'drop' && resultWarnings.allows(owner)) {
      const what = Array.isArray(returned) ? `an array of ${counted(returned.length, 'value')}` : 'one value';
      logOf(context).warn(
        `${owner} returned ${what} for a chunk of ${counted(length, 'job')}, so the jobs succeed without a result. ` +
          'Return an array with one result for each item, or return nothing. This warning is logged only once.',
      );
    }
    return undefined;
  }
}

const NO_ERROR = 'The handler called fail() without an error.';
const LATE_FAIL =
  'fail() has no effect, because it was called after the handler of the chunk had ended. ' +
  'Await everything that the handler starts.';

function logOf({ jobId, name, instance }: JobContext): ExecutionLog {
  return new ExecutionLog({ id: jobId, name }, instance);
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
      chunkKeyOf(plain.definition.name, chunk, payload);
      const call = new ChunkCall(handler);
      const outcome = call.join(payload, context);
      call.startAlone();
      return outcome;
    },
  };
  return handler;
}
