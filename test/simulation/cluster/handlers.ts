/** The handlers of the simulated app. They do what the plans say, and note in the history whatever they see. */
import { AsyncResource } from 'node:async_hooks';
import { type INestApplicationContext, Inject, type Type } from '@nestjs/common';
import {
  type ChunkItem,
  defineJob,
  Job,
  type JobContext,
  type JobDefinition,
  type JobFailedError,
  JobScheduler,
  OnJobFailure,
  type RatchetAbort,
  RatchetHandlers,
  type StepContext,
  type StepOptions,
} from '../../../lib/index.js';
import type { AppData } from '../../support/stores/store-entry.js';
import { type Call, type History, type Mark, NO_WORK, type Request } from '../history.js';
import { TENANTS } from '../workload/tenancy.js';
import {
  type DefinitionPlan,
  type JobPlan,
  LEFTOVER,
  NOTICE,
  type Part,
  type StepPart,
} from '../workload/workload.js';
import {
  type approvalOf,
  asTenant,
  currentTenant,
  keyOf,
  type Payload,
  payloadOf,
  retriesOf,
  SECRET,
  switchingTenantAfter,
} from './definitions.js';
import { Emitter } from './emitter.js';
import {
  changingList,
  forgetSteps,
  has,
  raceAgainstSleep,
  readChildren,
  readLostMembers,
  TOO_MUCH,
  withLostMembers,
} from './habits.js';
import { namesOf } from './renames.js';
import { FAULTS, type Service, ServiceError } from './service.js';
import { type SimulatedProcess } from './simulated-process.js';
import { type StreamReaders } from './stream-readers.js';
import { probeInHandler } from './tenant-probes.js';

const Leftover = defineJob<string>(LEFTOVER);

/** What all processes of a run share. */
export interface World {
  readonly history: History;
  readonly service: Service;
  readonly definitions: ReadonlyMap<string, JobDefinition<Payload>>;
  readonly approval: ReturnType<typeof approvalOf>;
  readonly badDeploys: Set<{ readonly node: string }>;
  /** Only a store with transactions has this. */
  readonly appData: AppData | undefined;
  readonly readers: StreamReaders;
}

/** The result of a job or a step names the work that produced it. */
export interface Result {
  readonly workId: number;
  readonly secret: string;
}

/** Returns a provider with one decorated method for each definition and failure handler. */
export function handlersOf(world: World, process: SimulatedProcess, plans: readonly DefinitionPlan[]): Type {
  let scheduler: JobScheduler;
  class Jobs {
    constructor(injected: JobScheduler) {
      scheduler = injected;
    }
  }
  Inject(JobScheduler)(Jobs, undefined, 0);
  const add = (name: string, decorator: unknown, value: (...given: never[]) => unknown): void => {
    Object.defineProperty(Jobs.prototype, name, { value });
    (decorator as MethodDecorator)(Jobs.prototype, name, { value });
  };
  for (const plan of plans) {
    const definition = world.definitions.get(plan.name)!;
    const handler = new Handler(world, process, plan, () => scheduler);
    add(plan.name, Job(definition, handler.options), handler.call);
    if (plan.hasFailureHandler)
      add(`${plan.name} failed`, OnJobFailure(definition), handler.onFailure.bind(handler));
  }
  return Jobs;
}

/** Registers the handler of one definition in code. The failure handler comes second, which is the riskier order. */
export async function registerHandler(
  world: World,
  process: SimulatedProcess,
  app: INestApplicationContext,
  plan: DefinitionPlan,
  withFailureHandler = false,
): Promise<void> {
  const definition = world.definitions.get(plan.name)!;
  const handler = new Handler(world, process, plan, () => app.get(JobScheduler));
  const handlers = app.get(RatchetHandlers);
  await handlers.register(definition, handler.call, handler.options);
  if (withFailureHandler) await handlers.registerFailureHandler(definition, handler.onFailure.bind(handler));
}

class Handler {
  readonly #emitters = new WeakMap<Call, Emitter>();

  constructor(
    private readonly world: World,
    private readonly process: SimulatedProcess,
    private readonly plan: DefinitionPlan,
    private readonly scheduler: () => JobScheduler,
  ) {}

  get options(): object {
    const { chunk, isTransactional } = this.plan;
    if (!chunk) return isTransactional && this.world.appData ? { transactional: true } : {};
    const { size, waitMs, splits = false, hasKey } = chunk;
    return { chunk: { size, wait: waitMs, split: splits, ...(hasKey && { key: keyOf }) } };
  }

  get call(): (given: unknown, ctx: JobContext) => unknown {
    return (given, ctx) =>
      this.plan.chunk ? this.runChunk(given as ChunkItem<Payload>[]) : this.run(given as Payload, ctx);
  }

  async run(payload: Payload, ctx: JobContext): Promise<unknown> {
    const call = this.#begin(payload, ctx, this.world.history.calls.length);
    // A suspended handler never continues, and an undo goes on after the handler. Only a deferred function sees the end.
    if (this.plan.parts)
      ctx.defer(() => {
        call.end ??= 'suspended';
        call.toMs = Math.min(call.toMs, this.world.history.nowMs);
      });
    const work = this.#runJob(call, ctx) as Promise<Result | undefined>;
    if (this.plan.parts || !has(this.plan, 'returnsPromises') || this.#planOf(call).returnsTooMuch)
      return work;
    return { workId: work.then((result) => result?.workId), secret: SECRET };
  }

  async runChunk(items: ChunkItem<Payload>[]): Promise<unknown[]> {
    const slot = this.world.history.calls.length;
    const calls = items.map(({ payload, ctx }) => this.#begin(payload, ctx, slot));
    const works = items.map(({ ctx }, index) => this.#runJob(calls[index]!, ctx));
    if (has(this.plan, 'returnsPromises')) return Promise.allSettled(works);
    return Promise.all(items.map(({ fail }, index) => works[index]!.catch(fail)));
  }

  onFailure({ label }: Payload, { jobId }: JobFailedError): void {
    if (this.process.isKilled) return;
    this.world.history.failureCalls.push({ failedJobId: jobId, label, tenant: currentTenant() });
  }

  #planOf({ label }: Pick<Call, 'label'>): JobPlan {
    return this.world.history.plans.get(label)!;
  }

  #begin({ nonce, ...payload }: Payload, ctx: JobContext, slot: number): Call {
    const { history } = this.world;
    const { node, name: process, isKilled } = this.process;
    if (isKilled) throw new ServiceError('The process was killed.');
    const call: Call = {
      ...history.begin(),
      ...{ jobId: ctx.jobId, claimSeq: Number(ctx.claimSeq), label: payload.label, node, process, slot },
      // The keys must have kept their order too.
      isPayloadIntact: JSON.stringify(payload) === JSON.stringify(payloadOf(this.#planOf(payload))),
      nonce,
      wrongReads: [],
      forgottenSteps: [],
      lane: ctx.lane,
      priority: ctx.priority,
      tenant: currentTenant(),
      ownTenant: ctx.tenant,
      ownKey: ctx.idempotencyKey,
      failures: ctx.failures,
      maxRetries: ctx.maxRetries,
      isLastAttempt: ctx.isLastAttempt,
      works: [],
      marks: [],
      notices: {},
      lastSucceededMs: ctx.recurrence?.lastSucceeded && history.msOf(ctx.recurrence.lastSucceeded),
    };
    history.calls.push(call);
    history.noteJob(ctx.jobId, this.plan.name, payload.label).calls.push(call);
    const noteAbort = (): void => {
      // The end of an execution also aborts its signal for the steps that still run after their own timeout.
      if (!this.process.isKilled && !(this.plan.parts && call.toMs < Infinity))
        call.abort = { cause: (ctx.signal.reason as RatchetAbort).reason, atMs: history.nowMs };
    };
    if (ctx.signal.aborted) noteAbort();
    else ctx.signal.addEventListener('abort', noteAbort);
    if (ctx.tenant !== undefined && ctx.execution === 1)
      probeInHandler(this.scheduler(), history, ctx.tenant);
    return call;
  }

  #end(call: Call, end: NonNullable<Call['end']>): void {
    call.end ??= end;
    if (!this.plan.parts) call.toMs = Math.min(call.toMs, this.world.history.nowMs);
  }

  async #runJob(call: Call, ctx: JobContext): Promise<unknown> {
    const { history, service, definitions, appData } = this.world;
    const job = history.plans.get(call.label)!;
    const emitter = this.plan.emits ? new Emitter(history.streams, ctx) : undefined;
    if (emitter) {
      this.#emitters.set(call, emitter);
      this.world.readers.follow(call.jobId);
    }
    try {
      emitter?.own('start');
      const renamed = this.#renamedPart(call);
      for (const [index, part] of (this.plan.parts ?? []).entries()) {
        if (job.reportsParts && part.kind !== 'enqueue') ctx.progress(index);
        emitter?.own(`before ${part.name}`);
        call.misfit = part === renamed ? part.name : undefined;
        await this.#runPart(part === renamed ? { ...part, name: `${part.name} renamed` } : part, call, ctx);
      }
      if (this.plan.usesScheduler && appData) {
        const notice = this.#planNotice(job, 'handler');
        call.notices['handler'] = (
          await this.scheduler().enqueue(definitions.get(NOTICE)!, notice, retriesOf(job))
        ).id;
      }
      if (this.plan.removesTenant && !this.plan.parts) await this.#removeTenant(ctx);
      const trouble = service.troubleOf(job, 'handler');
      // A workflow calls the service only in its steps, except to get its trouble.
      const request = {
        process: this.process,
        call,
        at: 'handler',
        signal: ctx.signal,
        timeoutMs: this.plan.timeoutMs,
      };
      if (trouble?.holdsLimit) await this.#holdLimit(ctx, trouble.forMs);
      if (job.reportsProgress) ctx.progress(call.claimSeq);
      const workId = this.plan.parts && !trouble ? 0 : await service.request(request, trouble);
      if (job.reportsProgress) ctx.progress(call.claimSeq);
      if (this.plan.isTransactional)
        await appData?.write((ctx as { transaction?: unknown }).transaction, String(workId));
      if (this.plan.child) {
        const child = this.#planChild(job, `${job.label}.child`, false);
        await ctx.enqueue(definitions.get(this.plan.child)!, child, {
          idempotencyKey: `child:${ctx.jobId}`,
          ...retriesOf(job),
        });
      }
      if (trouble?.kind === 'snooze') {
        this.#end(call, 'snoozed');
        return ctx.snooze(trouble.forMs);
      }
      if (trouble?.kind === 'cancel') {
        call.end ??= 'canceled';
        ctx.cancel('The plan says so.');
      }
      emitter?.end();
      if (this.plan.parts && has(this.plan, 'forgetsSteps')) forgetSteps(ctx, call);
      this.#end(call, 'returned');
      return { workId, secret: job.returnsTooMuch ? TOO_MUCH : SECRET } satisfies Result;
    } catch (thrown) {
      const { name, code, message } = thrown as Error & { code?: string };
      if (!call.end) call.error = { name, code, message };
      this.#end(call, 'threw');
      throw thrown;
    }
  }

  /**
   * A bad deploy renames only a part that the job has recorded. A job that recorded the new name would not fit after the
   * rollback, and would be held for a day. A redrive may delete records, so a job that has ended is spared.
   */
  #renamedPart({ jobId, node }: Call): Part | undefined {
    const { history, badDeploys } = this.world;
    const { calls, endings } = history.jobs.get(jobId)!;
    const isDeployed = [...badDeploys].some((each) => each.node === node);
    if (!isDeployed || endings.length > 0) return undefined;
    const passed = calls.flatMap(({ marks }) => marks).filter(({ kind }) => kind === 'passed');
    return this.plan.parts?.findLast(
      ({ kind, name }) =>
        kind !== 'enqueue' && kind !== 'parallel' && passed.some(({ part }) => part === name),
    );
  }

  async #removeTenant({ jobId, tenant }: JobContext): Promise<void> {
    if (tenant === undefined) return;
    const scheduler = this.scheduler();
    try {
      const leftover = await scheduler.enqueueNamed(LEFTOVER, {}, { delay: '30d', transaction: false });
      const removal = await scheduler.removeTenant(tenant);
      this.world.history.removals.push({ ...removal, jobId, leftoverId: leftover.id });
    } catch (error) {
      // An interrupted removal must not harm the job either, so the job goes on.
      if (!FAULTS.includes((error as { code: string }).code) && !this.process.isKilled) throw error;
    }
  }

  async #holdLimit(ctx: JobContext, forMs: number): Promise<void> {
    const { history } = this.world;
    const [limit] = this.plan.limits;
    if (!limit) return;
    const action = { kind: 'holdLimit', limit, forMs } as const;
    const request: Request = { ...history.begin(), action, isReversal: false, outcome: 'unknown' };
    history.requests.push(request);
    try {
      const seenLogs = history.logs.length;
      await ctx.limit(limit).hold(forMs, { scope: 'all' });
      // A hold that cannot be saved logs a warning instead of failing the job.
      if (!history.logs.slice(seenLogs).some(({ line }) => line.includes('could not be saved')))
        request.outcome = 'yes';
    } finally {
      request.toMs = history.nowMs;
    }
  }

  async #runPart(part: Part, call: Call, ctx: JobContext): Promise<void> {
    const { history } = this.world;
    const mark = (kind: Mark['kind'], value?: unknown): void => {
      if (!this.process.isKilled) call.marks.push({ kind, part: part.name, atMs: history.nowMs, value });
    };
    mark('reached');
    try {
      mark('passed', await this.#startPart(part, call, ctx));
    } catch (error) {
      if (
        ['STEP_FAILED', 'BATCH_FAILED', 'JOB_FAILED', 'JOB_CANCELED'].includes(
          (error as { code: string }).code,
        )
      )
        mark('failed');
      throw error;
    }
  }

  async #startPart(part: Part, call: Call, ctx: JobContext): Promise<unknown> {
    const job = this.world.history.plans.get(call.label)!;
    const [name, renamed] = namesOf(this.world.history, this.plan, call, part.name);
    switch (part.kind) {
      case 'step': {
        const result = await this.#runStep(part, call, ctx);
        this.#emitters.get(call)?.received(result);
        if (!has(this.plan, 'readsLostMembers')) return result;
        readLostMembers(result, call);
        return { workId: result.workId, secret: result.secret };
      }
      case 'parallel': {
        const order: string[] = [];
        await Promise.all(
          part.steps.map((step) => this.#runPart(step, call, ctx).then(() => order.push(step.name))),
        );
        return order;
      }
      case 'sleep':
        return ctx.sleep(name, part.forMs, renamed);
      case 'signal':
        if (part.timeoutMs !== undefined && has(this.plan, 'racesWaits'))
          return raceAgainstSleep(ctx, part.name, this.world.approval.for(job.label), part.timeoutMs);
        return part.timeoutMs === undefined
          ? ctx.waitForSignal(name, this.world.approval.for(job.label), renamed)
          : ctx.waitForSignal(name, this.world.approval.for(job.label), {
              ...renamed,
              timeout: part.timeoutMs,
            });
      case 'enqueue': {
        const { id } = await ctx.enqueue(
          this.world.definitions.get(NOTICE)!,
          this.#planNotice(job, part.name),
          retriesOf(job),
        );
        if (!this.process.isKilled) call.notices[part.name] = id;
        if (has(this.plan, 'sendsWithTime')) await this.#sendWithTime(part.name, call);
        if (this.plan.switchesTenants) await this.#enqueueForTenants(part.name, call, ctx);
        return undefined;
      }
      case 'commit':
        return ctx.commit(name, renamed);
      case 'batch': {
        const payloads = Array.from({ length: part.size }, (_, index) =>
          this.#planChild(job, `${job.label}.${part.name}.${index}`, index === 0, part.isCall),
        );
        const definition = this.world.definitions.get(part.definition)!;
        if (part.isCall) {
          const result = await ctx.call(name, definition, payloads[0]!, { ...renamed, ...retriesOf(job) });
          return { total: 1, succeeded: 1, failed: 0, canceled: 0, result };
        }
        const list = has(this.plan, 'changesLists') ? changingList(payloads, call.claimSeq) : payloads;
        const batch = await ctx.all(name, definition, list, {
          ...renamed,
          onFailure: part.onFailure,
          ...retriesOf(job),
        });
        if (has(this.plan, 'readsLargeResults')) await readChildren(batch, call);
        const { total, succeeded, failed, canceled } = batch;
        return { total, succeeded, failed, canceled };
      }
    }
  }

  #runStep(part: StepPart, call: Call, ctx: JobContext): Promise<Result> {
    const { name, compensates, compensatesFailure, extraMs = 0, isTransactional } = part;
    const { history, service, appData } = this.world;
    const transactional = isTransactional === true && appData !== undefined;
    const callService = async (
      at: string,
      step: StepContext & { transaction?: unknown },
      undone?: Pick<Result, 'workId'>,
    ): Promise<Result> => {
      const { idempotencyKey, signal } = step;
      if (this.plan.removesTenant) await this.#removeTenant(ctx);
      const request = {
        process: this.process,
        call,
        at,
        signal,
        idempotencyKey,
        extraMs,
        timeoutMs: part.timeoutMs ?? this.plan.timeoutMs,
        ...(undone && { undoes: undone.workId }),
      };
      const workId = await service.request(request, service.troubleOf(history.plans.get(call.label)!, at));
      if (transactional) await appData.write(step.transaction, String(workId));
      const result = { workId, secret: SECRET };
      return has(this.plan, 'readsLostMembers') ? withLostMembers(result) : result;
    };
    const work: typeof callService = (at, step, undone) =>
      this.#emitters.get(call)?.inStep(at, step, (emit) => {
        const stop = this.process.timer(history.plans.get(call.label)!.workMs / 2, AsyncResource.bind(emit));
        return callService(at, step, undone).finally(stop);
      }) ?? callService(at, step, undone);
    const compensate = (result: Result, step: StepContext) => work(`undo ${name}`, step, result);
    // Without a result, the service finds the effect by the step's key.
    const compensateAlways = (
      result: Result | undefined,
      step: StepContext & { stepIdempotencyKey: string },
    ) => {
      const works = history.jobs.get(call.jobId)!.calls.flatMap((each) => each.works);
      const attempt = works.findLast(({ idempotencyKey }) => idempotencyKey === step.stepIdempotencyKey);
      return work(`undo ${name}`, step, result ?? { workId: attempt?.id ?? NO_WORK });
    };
    const undo: StepOptions<Result> = compensatesFailure ? { compensateAlways } : { compensate };
    const [calledAs, renamed] = namesOf(history, this.plan, call, name);
    const options: StepOptions<Result> = {
      ...renamed,
      ...retriesOf(part),
      atMostOnce: part.atMostOnce,
      timeout: part.timeoutMs,
      ...(transactional && { transactional }),
      ...(compensates && undo),
    };
    const run = (): Promise<Result> => ctx.step(calledAs, (step) => work(name, step), options);
    return this.plan.switchesTenants ? switchingTenantAfter(run) : run();
  }

  async #sendWithTime(part: string, call: Call): Promise<void> {
    const { id } = await this.scheduler().enqueue(Leftover, `${part} at ${this.world.history.nowMs}`, {
      delay: '30d',
    });
    if (!this.process.isKilled) call.notices[`${part} with the time`] = id;
  }

  /** Enqueues equal jobs for several tenants, in an order that changes with each claim. */
  async #enqueueForTenants(part: string, call: Call, ctx: JobContext): Promise<void> {
    const first = call.claimSeq % TENANTS.length;
    for (const tenant of [...TENANTS.slice(first), ...TENANTS.slice(0, first)]) {
      const { id } = await asTenant(tenant, () => ctx.enqueue(Leftover, part, { delay: '30d' }));
      if (!this.process.isKilled) call.notices[`${part} for ${tenant}`] = id;
    }
  }

  #planNotice(job: JobPlan, name: string): Payload {
    return this.#planChild({ ...job, workMs: 1 }, `${job.label}.${name}`, false);
  }

  #planChild({ trouble, ...parent }: JobPlan, label: string, isFirst: boolean, isCalled = false): Payload {
    const inherited = isFirst && trouble?.at === 'child' && { trouble: { ...trouble, at: 'handler' } };
    const returnsTooMuch = isFirst && !isCalled && has(this.plan, 'readsLargeResults');
    const child = { ...parent, label, ...inherited, returnsTooMuch, isCalled };
    this.world.history.plans.set(label, child);
    return payloadOf(child);
  }
}
