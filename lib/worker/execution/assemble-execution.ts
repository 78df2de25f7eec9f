/**
 * Builds the parts of one execution, and passes each part its dependencies by name. `Execution` calls this. Every job pays for
 * it, so a part that only some jobs need is created only for those jobs.
 */
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { isAtMostOnce } from '../../jobs/rules/features.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { ClaimedJob, ProgressReport, Settlement } from '../../store/queue/exchange.js';
import type { InContext } from '../../support/timing/clock.js';
import { type ContextOwner, ExecutionContext, runInJob } from './context.js';
import { Decision } from './decision.js';
import type { ExecutionParts } from './executor-parts.js';
import { HandlerCall, hasRecords, hasStepsMark } from './handler-call.js';
import { ExecutionHooks } from './hooks.js';
import { Interruptions } from './interruptions.js';
import type { KeptLog } from './log-keeper.js';
import { OnceGuard } from './once-guard.js';
import { OrdinaryRunner } from './ordinary-runner.js';
import { ExecutionLog, SettlementMaker } from './outcome.js';
import { ExecutionProgress } from './progress.js';
import { RetryDeadline } from './retry-deadline.js';
import type { Runner, Stages } from './runner.js';
import { NodeRunContext, TransactionalExecutionContext } from './special-contexts.js';
import { TransactionalRunner } from './transactional-runner.js';

/** The execution that the parts belong to. */
interface Owner extends ContextOwner, Stages {
  readonly job: ClaimedJob;
  readonly handler: RegisteredHandler;
  readonly beganMs: number;
}

interface Reports {
  readonly onProgress: (report: ProgressReport) => void;
  readonly onSettled: (settlement: Settlement) => void;
}

export interface AssembledExecution {
  readonly context: ExecutionContext;
  readonly progress: ExecutionProgress;
  readonly keptLog: KeptLog | undefined;
  /** Undefined unless the app has set the option `context` or `onError`. */
  readonly hooks: ExecutionHooks | undefined;
  /** Undefined unless a schedule has created the job, and the job has default retries. */
  readonly retryDeadline: RetryDeadline | undefined;
  readonly outcome: SettlementMaker;
  readonly decision: Decision;
  /** Undefined unless the job has `atMostOnce`. */
  readonly once: OnceGuard | undefined;
  readonly call: HandlerCall;
  readonly runner: Runner;
  readonly interruptions: Interruptions;
}

/** @param bufferedMs - How long the job has waited on this node since it was claimed. */
export function assembleExecution(
  node: ExecutionParts,
  owner: Owner,
  bufferedMs: number,
  { onProgress, onSettled }: Reports,
): AssembledExecution {
  const { clock, settings, transactions, hungHandlers } = node;
  const { job, handler, beganMs } = owner;
  const { definition } = handler;
  const timeoutMs = job.timeoutMs ?? definition.timeoutMs ?? settings.timeoutMs;

  const log = new ExecutionLog(job, node.logger);
  const keptLog = openKeptLog(node, job, handler);
  const report = (value: string): void => onProgress({ id: job.id, claimSeq: job.claimSeq, value });
  const progress = new ExecutionProgress(clock, report, log);
  const context = new (contextClassOf(handler))(job, node, progress, log, keptLog, owner);
  const trace = node.events.tracer?.execute(job);
  context.traceId = trace?.traceId;
  const inJob: InContext = (work) => runInJob(context, trace ? () => trace.run(work) : work);

  const appHooks = handler.isBuiltIn ? { ...settings, context: undefined } : settings;
  const hooks =
    (settings.context ?? settings.onError) &&
    new ExecutionHooks(appHooks, extrasOf(job.metadata)?.context, context, inJob, log);
  const replay = hasRecords(job, handler)
    ? { hasCalledStep: () => owner.steps?.hasCalledStep === true }
    : undefined;
  const breakers = job.permits && node.breakers?.watch(job, definition, replay);
  const retryDeadline =
    (job.maxRetries ?? definition.maxRetries) === undefined
      ? RetryDeadline.of(job, node, log, () => owner.steps?.isUndoing === true)
      : undefined;
  const costs = job.charges && context.costs();
  const outcome = new SettlementMaker(node, job, definition, log, hooks, breakers, retryDeadline, costs);

  const decision = new Decision({
    handler,
    context,
    outcome,
    progress,
    breakers,
    trace,
    clock,
    inJob,
    onSettled,
  });
  const once = isAtMostOnce(job, definition) ? guardOnce(node, owner, decision) : undefined;
  const claimedMs = beganMs - bufferedMs;
  const call = new HandlerCall({
    job,
    handler,
    context,
    hooks,
    retryDeadline,
    once,
    outcome,
    decision,
    payloads: node.payloads,
    steps: node.steps,
    createStream: () => owner.createStream(),
    clock,
    claimedMs,
  });
  const stages = owner;
  // A job whose values cannot be decrypted never reaches its handler, so it needs no transaction.
  const runner =
    context instanceof TransactionalExecutionContext && !job.unreadable
      ? new TransactionalRunner({
          transactions,
          handler,
          context,
          outcome,
          decision,
          once,
          stages,
          clock,
          inJob,
          beganMs,
        })
      : new OrdinaryRunner({
          node,
          job,
          handler,
          context,
          hooks,
          outcome,
          progress,
          breakers,
          decision,
          call,
          stages,
          inJob,
          beganMs,
          timeoutMs,
        });
  const interruptions = new Interruptions({
    job,
    handler,
    context,
    decision,
    call,
    runner,
    once,
    retryDeadline,
    hungHandlers,
    log,
    clock,
    inJob,
    timeoutMs,
    permitGraceMs: settings.permitGraceMs,
  });
  return {
    context,
    progress,
    keptLog,
    hooks,
    retryDeadline,
    outcome,
    decision,
    once,
    call,
    runner,
    interruptions,
  };
}

function guardOnce({ steps, logs }: ExecutionParts, { job, handler }: Owner, decision: Decision): OnceGuard {
  if (handler.definition.history === 'drop') logs.deleteAfterSuccess(job.name, 'steps');
  return new OnceGuard({
    job,
    steps,
    hasRecords: hasStepsMark(job, handler),
    isOver: () => !decision.isOpen,
  });
}

function contextClassOf({ transactional, ofNode }: RegisteredHandler): typeof ExecutionContext {
  if (transactional) return TransactionalExecutionContext;
  return ofNode ? NodeRunContext : ExecutionContext;
}

function openKeptLog(
  { logs, settings }: ExecutionParts,
  job: ClaimedJob,
  { definition, ofNode }: RegisteredHandler,
): KeptLog | undefined {
  const keptLog =
    (definition.keepLogs ?? settings.keepLogs) && !ofNode ? logs.open(job, definition) : undefined;
  if (definition.history === 'drop' && job.claimSeq !== '1') logs.deleteAfterSuccess(job.name, 'errors');
  return keptLog;
}
