/**
 * Declares the hooks through which `nestjs-ratchet/metrics` measures and traces jobs. The client and the worker call
 * them directly, because an event would allocate an object for each job. Without the metrics module, each hook costs
 * one property read. No method may throw.
 */

export interface MeasuredJob {
  readonly name: string;
  readonly lane: string;
}

/**
 * Counts what happens to every job, such as its enqueue, start and end. Rarer events reach the metrics through
 * `EngineEvents` instead.
 */
export interface JobMeter {
  enqueued(job: MeasuredJob): void;
  /** Counts a debounced call that was merged into a waiting job. */
  debounced?(job: MeasuredJob): void;
  started(job: MeasuredJob & { readonly priority: number }, waitedMs: number): void;
  /**
   * Counts an execution that had started and whose outcome is committed. `tookMs` is undefined if the job was released
   * before it finished.
   *
   * @param outage - True if the handler's error said that a service is down.
   */
  settled(job: MeasuredJob, outcome: string, tookMs: number | undefined, outage?: boolean): void;
  /** Counts a step, a compensation or a `ctx.all` call whose result has been recorded. */
  stepEnded(job: MeasuredJob, failed: boolean): void;
  /** Counts the large step results that a replay finds in the node's cache, and those that it has to fetch. */
  resultsLoaded?(cached: number, unfetched: number): void;
  /** Counts the values that a job has added to its stream, and the attempts whose values it has dropped. */
  streamed?(job: MeasuredJob, values: number, droppedAttempts: number): void;
  readersChanged?(by: 1 | -1): void;
  /** Counts a wakeup that this node received. */
  woken(): void;
  /** Counts a claim that found jobs which this node had first left to another node. */
  steppedIn?(): void;
}

export interface TracedJob extends MeasuredJob {
  readonly id: string;
  /** Holds the tenant. A new job has JSON text here, and a claimed job has the parsed value. */
  readonly metadata?: unknown;
  /** The trace context of the enqueue call. Only the tracer reads it. */
  trace?: string | undefined;
}

export interface JobTracer {
  /**
   * Traces one enqueue call, and sets `trace` on its jobs before `submit` receives them. Calls `submit` synchronously,
   * and resolves or rejects as `submit` does.
   */
  enqueue<Made extends TracedJob | readonly TracedJob[], Answer>(
    making: Promise<Made>,
    submit: (making: Promise<Made>) => Promise<Answer>,
  ): Promise<Answer>;
  /** Works like `enqueue` for a job that is already built, and sets its `trace` before calling `submit`. */
  enqueueNow?<Answer>(job: TracedJob, submit: () => Promise<Answer>): Promise<Answer>;
  execute(job: TracedJob & { readonly executions: number }): ExecutionTrace | undefined;
}

export interface ExecutionTrace {
  readonly traceId: string;
  /** Runs `work` in the context of this trace, including any async work that it starts. */
  run<T>(work: () => T): T;
  /** Ends the span of the execution. Further calls are ignored. */
  end(outcome: string, error?: string): void;
}
