/**
 * Where `nestjs-ratchet/metrics` plugs into the path of a job. Direct calls, since an event is an object to make for each job.
 * Without that entry nobody is plugged in, and each place costs one property read. No method may throw.
 */

export interface MeasuredJob {
  readonly name: string;
  readonly lane: string;
}

/** Counts what happens as often as jobs do. What is rare it hears as events. */
export interface JobMeter {
  enqueued(job: MeasuredJob): void;
  started(job: MeasuredJob & { readonly priority: number }, waitedMs: number): void;
  /**
   * The outcome of an execution that had begun is durable. Without `tookMs` it was given back unfinished.
   *
   * @param outage - its error said that a service is down.
   */
  settled(job: MeasuredJob, outcome: string, tookMs: number | undefined, outage?: boolean): void;
  /** The end of a step, a compensation or a batch is recorded. */
  stepEnded(job: MeasuredJob, failed: boolean): void;
  woken(): void;
}

export interface TracedJob extends MeasuredJob {
  readonly id: string;
  /** The context of its enqueue, which only the tracer reads. */
  trace?: string | undefined;
}

export interface JobTracer {
  /** Gives the jobs of one call their `trace`, before `submit` sees them. Calls `submit` at once, and answers as it does. */
  enqueue<Made extends TracedJob | readonly TracedJob[], Answer>(
    making: Promise<Made>,
    submit: (making: Promise<Made>) => Promise<Answer>,
  ): Promise<Answer>;
  execute(job: TracedJob & { readonly executions: number }): ExecutionTrace | undefined;
}

export interface ExecutionTrace {
  readonly traceId: string;
  /** Runs `work`, and all that it starts, as a part of the trace. */
  run<T>(work: () => T): T;
  /** Only the first call counts. */
  end(outcome: string, error?: string): void;
}
