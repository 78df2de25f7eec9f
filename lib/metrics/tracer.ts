/**
 * Creates the spans for enqueue calls and executions, and stores the trace context with each job to connect the two.
 * `Telemetry` creates the tracer, and the client and the worker call it.
 * The parent context must come from the caller or from the stored job, never from the active context of a background
 * loop. For an unsampled trace no span is started. Only the ids are passed on, so that the handler's calls stay
 * unsampled.
 */
import type * as Api from '@opentelemetry/api';
import { describeError, errorMessage, errorText } from '../errors/describe-error.js';
import { tenantInText, tenantOf } from '../jobs/values/job-extras.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import type { ExecutionTrace, JobTracer, TracedJob } from '../events/instrumentation.js';
import type { Redaction } from '../admin/operator/redaction.js';
import { messagingAttributes } from './open-telemetry.js';

/**
 * Matches the W3C `traceparent` at the start of a job's stored trace context. It may be followed by a space and a query
 * string, which holds the baggage and trace state.
 */
const TRACEPARENT = /^00-[\da-f]{32}-[\da-f]{16}-[\da-f]{2}/;
const TRACEPARENT_LENGTH = 55;
/**
 * The maximum size of the stored baggage and trace state. Any client that sends a request can set baggage, and a copy
 * is stored with every job of an enqueue call.
 */
const MAX_FIELD_BYTES = 2_048;
/** Parses the first line of a stored error, which has the form `[code] Name: message`. */
const HEADLINE = /^(?:\[.*?\] )?(?:([\w$]+)(?: \[\w+\])?(?:: |$))?(.*)/m;
/** The enqueue outcomes that the caller receives as errors, each with the error to record on the span. */
const REFUSALS = new Map<string | undefined, string>([
  ['held', 'BusinessKeyHeldError: A live job already holds the business key.'],
  ['fenced', 'ClaimLostError: The calling execution no longer owns the parent job.'],
]);

export interface SpanTracerParts {
  readonly api: Pick<
    typeof Api,
    'context' | 'propagation' | 'trace' | 'ROOT_CONTEXT' | 'SpanKind' | 'SpanStatusCode' | 'INVALID_TRACEID'
  >;
  readonly tracer: Pick<Api.Tracer, 'startSpan'>;
  /** True if each execution starts its own trace, with a link to the enqueue span (`traces: 'link'`). */
  readonly links: boolean;
  readonly redaction: Redaction;
  readonly logger: EngineLogger;
  /** The attributes that every span gets, such as the name of the instance. */
  readonly attributes?: Api.Attributes | undefined;
}

export class SpanTracer implements JobTracer {
  readonly #once = new Throttle();

  constructor(private readonly parts: SpanTracerParts) {}

  enqueue<Made extends TracedJob | readonly TracedJob[], Answer>(
    jobsPromise: Promise<Made>,
    submit: (jobsPromise: Promise<Made>) => Promise<Answer>,
  ): Promise<Answer> {
    const caller = this.parts.api.context.active();
    const result: Promise<Answer> = submit(
      jobsPromise.then((made) => {
        const jobs: TracedJob | readonly TracedJob[] = made;
        this.#guarded(() => this.#send('id' in jobs ? [jobs] : jobs, caller, result));
        return made;
      }),
    );
    return result;
  }

  enqueueNow<Answer>(job: TracedJob, submit: () => Promise<Answer>): Promise<Answer> {
    const { promise: result, resolve: settle } = Promise.withResolvers<Answer>();
    this.#guarded(() => this.#send([job], this.parts.api.context.active(), result));
    settle(submit());
    return result;
  }

  execute(job: TracedJob & { readonly executions: number }): ExecutionTrace | undefined {
    return this.#guarded(() => {
      const { api, tracer, links } = this.parts;
      const carried = this.#extract(job.trace);
      const sender = api.trace.getSpanContext(carried);
      if (sender && !isSampled(sender) && !links) return this.#traceOf(job, carried, sender.traceId);
      const attributes = attributesOf('process', job, tenantOf(job.metadata), this.parts.attributes);
      attributes['messaging.message.id'] = job.id;
      attributes['ratchet.execution'] = job.executions;
      const options = {
        kind: api.SpanKind.CONSUMER,
        attributes,
        root: links,
        links: sender && [{ context: sender }],
      };
      const span = tracer.startSpan(`process ${job.name}`, options, carried);
      const { traceId } = span.spanContext();
      if (traceId === api.INVALID_TRACEID) return undefined;
      return this.#traceOf(job, api.trace.setSpan(carried, span), traceId, span);
    });
  }

  /**
   * Starts one span for an enqueue call, however many jobs the call has. The span is not made active, because the jobs
   * may be inserted in one statement with the jobs of other callers.
   */
  #send(jobs: readonly TracedJob[], caller: Api.Context, result: Promise<unknown>): void {
    const { api, tracer } = this.parts;
    const [first] = jobs;
    if (!first) return;
    let span = api.trace.getSpan(caller);
    if (!span || isSampled(span.spanContext())) {
      const tenant = tenantInText(first.metadata as string | undefined);
      const attributes = attributesOf('send', first, tenant, this.parts.attributes);
      if (jobs.length === 1) attributes['messaging.message.id'] = first.id;
      else attributes['messaging.batch.message_count'] = jobs.length;
      if (jobs.some(({ lane }) => lane !== first.lane)) attributes['ratchet.lane'] = undefined;
      span = tracer.startSpan(`send ${first.name}`, { kind: api.SpanKind.PRODUCER, attributes }, caller);
      if (span.isRecording()) this.#endWith(result, first, span);
    }
    const trace = this.#inject(caller, span);
    for (const job of jobs) job.trace = trace;
  }

  #endWith(result: Promise<unknown>, job: TracedJob, span: Api.Span): void {
    result.then(
      (replies) => {
        // The result has one reply from the store for each job, except with `durability: 'buffered'`. Update the job id
        // on the span, because an enqueue with a business key or idempotency key may return an existing job.
        const all = [replies].flat() as { readonly id?: string; readonly outcome?: string }[];
        const { id, outcome } =
          (all.length === 1 ? all[0] : all.find((reply) => REFUSALS.has(reply.outcome))) ?? {};
        this.#end(
          job,
          span,
          { 'messaging.message.id': id, 'ratchet.outcome': outcome },
          REFUSALS.get(outcome),
        );
      },
      (error: unknown) => this.#end(job, span, {}, errorText(error)),
    );
  }

  #traceOf(job: TracedJob, context: Api.Context, traceId: string, span?: Api.Span): ExecutionTrace {
    return {
      traceId,
      run: (work) => this.parts.api.context.with(context, work),
      end: (outcome, error) => {
        if (span?.isRecording()) this.#end(job, span, { 'ratchet.outcome': outcome }, error);
      },
    };
  }

  #end(job: TracedJob, span: Api.Span, attributes: Api.Attributes, error?: string): void {
    const { api, redaction } = this.parts;
    this.#guarded(() => {
      span.setAttributes(attributes);
      if (error !== undefined) {
        const stack = redaction.of({ error }, job.name).error;
        const [, name = '_OTHER', message] = HEADLINE.exec(stack) ?? [];
        span.setAttribute('error.type', name).setStatus({ code: api.SpanStatusCode.ERROR, message });
        span.recordException({ name, message, stack });
      }
      span.end();
    });
  }

  #inject(caller: Api.Context, span: Api.Span): string | undefined {
    const { api, logger } = this.parts;
    const { traceId, spanId, traceFlags, traceState } = span.spanContext();
    if (traceId === api.INVALID_TRACEID) return undefined;
    const traceparent = `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, '0')}`;
    if (!traceState && !api.propagation.getBaggage(caller)) return traceparent;
    const fields: Record<string, string> = {};
    api.propagation.inject(api.trace.setSpan(caller, span), fields);
    const query = new URLSearchParams(fields).toString();
    if (query.length <= MAX_FIELD_BYTES) return `${traceparent} ${query}`;
    logger.warn('BAGGAGE_TOO_LARGE', { bytes: query.length, maxBytes: MAX_FIELD_BYTES });
    return traceparent;
  }

  #extract(text: string | undefined): Api.Context {
    const { ROOT_CONTEXT, propagation, trace } = this.parts.api;
    if (text === undefined || !TRACEPARENT.test(text)) return ROOT_CONTEXT;
    const query = text.slice(TRACEPARENT_LENGTH + 1);
    const context = query
      ? propagation.extract(ROOT_CONTEXT, Object.fromEntries(new URLSearchParams(query)))
      : ROOT_CONTEXT;
    return trace.setSpanContext(context, {
      traceId: text.slice(3, 35),
      spanId: text.slice(36, 52),
      traceFlags: Number.parseInt(text.slice(53, 55), 16),
      traceState: trace.getSpanContext(context)?.traceState,
      isRemote: true,
    });
  }

  /**
   * Runs `work`, and catches anything that it throws. Samplers, span processors and propagators are the app's code, and
   * an error in them may lose a span but must never fail a job.
   */
  #guarded<T>(work: () => T): T | undefined {
    try {
      return work();
    } catch (error) {
      const { stack } = describeError(error);
      if (this.#once.allows())
        this.parts.logger.error(
          'The OpenTelemetry SDK threw an error, so some spans are missing. Jobs are not affected. ' +
            `This is logged only once. The error was: ${errorMessage(error)}`,
          stack,
        );
      return undefined;
    }
  }
}

function isSampled({ traceFlags }: Api.SpanContext): boolean {
  return (traceFlags & 1) === 1;
}

function attributesOf(
  operation: 'send' | 'process',
  { name, lane }: TracedJob,
  tenant: string | undefined,
  fixed: Api.Attributes | undefined,
): Api.Attributes {
  const attributes = messagingAttributes(operation, name, lane);
  attributes['messaging.operation.type'] = operation;
  if (tenant !== undefined) attributes['ratchet.tenant'] = tenant;
  return fixed ? { ...attributes, ...fixed } : attributes;
}
