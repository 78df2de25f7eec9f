/**
 * Discovers the decorated methods of an app, and turns them into handlers and schedules. `DiscoveredHandlers` calls
 * this at boot. A mistake in how a handler is declared must fail here, and not later when a job runs.
 */
import type { DiscoveryService } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { withChunks } from '../../worker/chunks/chunk-call.js';
import { translateCron } from './adopted-cron.js';
import type { HandlerEnhancers } from './enhancers.js';
import { type FoundSchedule, buildSchedule, type ScheduleDefaults } from './found-schedule.js';
import {
  type CallMethod,
  describeLocation,
  directCall,
  type Discovered,
  duplicateHandlerError,
  failureInvoke,
  type HandlerSpec,
  jobInvoke,
  type ProviderMethod,
  type ProviderWrapper,
} from './invoker.js';
import { classNameOf, type JobMetadataAccessor, type MarkedMethod } from './job-metadata.accessor.js';
import { decoratorOf, recurringDecoratorOf, type RecurringMark } from './marks.js';
import { InstanceRoute } from '../../jobs/rules/instance-route.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { marksOfInstance } from './instance-marks.js';

/** The method of a provider instance on which a handler or schedule was found. */
interface MethodLocation extends ProviderMethod {
  /** The name of the provider's module. Error messages use this name to distinguish two providers of the same class. */
  readonly host: string;
}

type FoundHandler = RegisteredHandler & MethodLocation;
/**
 * A discovered schedule. `by` is the metadata object of its decorator, and is used to detect that the same schedule was
 * found twice.
 */
type Scheduled = FoundSchedule & MethodLocation & { readonly by: object };

/** The schedules and handlers that the decorators of one method declare. */
interface FoundOnMethod {
  readonly schedules: readonly Scheduled[];
  /**
   * The handler for `@Job` or `@OnJobFailure`. A `@Recurring` without `@Job`, or a `@Cron`, adds a handler of its own.
   */
  readonly handlers: readonly FoundHandler[];
  /** The definition of the method's `@Job`, if that job belongs to another instance. */
  readonly elsewhere?: JobDefinition | undefined;
}

/** Holds a function from `RatchetHandlers` as a method. Guards and interceptors get this class from `getClass()`. */
class FunctionHandler {
  constructor(readonly run: object) {}
}

const NOTHING: FoundOnMethod = { schedules: [], handlers: [] };
const DEFAULTS: ScheduleDefaults = { timeZone: 'UTC', payloadBytes: Infinity };

/**
 * Finds the handlers among the app's providers and controllers, after Nest has created them. Mistakes such as two
 * handlers for one job, or a handler that no job could reach, throw an error that names the method.
 */
export class JobExplorer {
  #singleton: ProviderWrapper | undefined;

  constructor(
    private readonly discovery: DiscoveryService,
    private readonly accessor: JobMetadataAccessor,
    /** Applies guards and interceptors. Without this object, methods are called directly. */
    private readonly enhancers?: HandlerEnhancers,
    private readonly defaults = DEFAULTS,
    /** The instance to find handlers for. The methods of other instances are left out. */
    private readonly route = new InstanceRoute(),
    private readonly builtIn: readonly RegisteredHandler[] = [],
  ) {}

  explore(): Discovered {
    const handlers = new Map<string, FoundHandler>();
    const schedules = new Map<string, Scheduled>();
    const elsewhere = new Map<string, JobDefinition>();
    const wrappers = [...this.discovery.getProviders(), ...this.discovery.getControllers()];
    const instances = wrappers.map(({ instance }): unknown => instance);
    const builtInCount = this.builtIn.length;
    for (const wrapper of wrappers) {
      for (const found of this.#methodsOf(wrapper)) {
        for (const scheduled of found.schedules) addSchedule(schedules, scheduled);
        for (const handler of found.handlers) addHandler(handlers, handler);
        if (found.elsewhere) elsewhere.set(found.elsewhere.name, found.elsewhere);
      }
    }
    const all = [...schedules.values()];
    return {
      handlers: new Map([...handlers, ...this.builtIn.map((each) => [each.definition.name, each] as const)]),
      elsewhere,
      schedules: all.map(({ schedule }) => schedule),
      verify: async () => {
        for (const { verify } of all) await verify();
      },
      isCurrent: () =>
        builtInCount === this.builtIn.length &&
        wrappers.every(({ instance }, at) => Object.is(instance, instances[at])),
    };
  }

  /** Builds the handler for a function from `RatchetHandlers`. */
  buildFunction(owner: string, spec: HandlerSpec, run: object): RegisteredHandler {
    // Nest applies global guards and interceptors on behalf of a provider. A function has none, so a singleton stands in.
    this.#singleton ??= this.discovery.getProviders().find(({ instance }) => instance === this.discovery);
    const method = { owner, instance: new FunctionHandler(run), key: 'run' };
    const call = this.#callOf(this.#singleton as ProviderWrapper, method);
    return { ...this.#build(owner, spec, call), isFunction: true };
  }

  #callOf(wrapper: ProviderWrapper, location: ProviderMethod): CallMethod {
    return this.enhancers?.call({ ...location, wrapper }) ?? directCall(wrapper, location);
  }

  /** Builds the handler of a job or of its failures, for a decorated method and for a function alike. */
  #build(owner: string, spec: HandlerSpec, call: CallMethod): RegisteredHandler {
    const { definition: declared, transactional, chunk, findFailing } = spec;
    const configured = (job: JobDefinition): JobDefinition => this.defaults.overrides?.jobs.apply(job) ?? job;
    const failureOf = spec.failureOf && configured(spec.failureOf);
    // A failure handler that shares the lane of its job follows the job into a configured lane.
    const lane = failureOf && declared.lane === spec.failureOf.lane ? failureOf.lane : declared.lane;
    const definition = configured(lane === declared.lane ? declared : Object.freeze({ ...declared, lane }));
    const invoke = failureOf
      ? failureInvoke(() => findFailing?.() ?? failureOf, definition, call)
      : jobInvoke(call);
    const handler = { owner, definition, failureOf, transactional, invoke };
    // The items take the place of the payload, so the method is called like any other handler.
    return chunk ? withChunks(handler, { ...chunk, call: invoke }) : handler;
  }

  #methodsOf(wrapper: ProviderWrapper): FoundOnMethod[] {
    const instance = wrapper.instance as unknown;
    // Skip an alias, because its provider is also found under its own token. A provider without an instance is a scoped
    // factory, whose class is unknown until the factory is called.
    if (wrapper.isAlias || typeof instance !== 'object' || instance === null) return [];
    const prototype = prototypeOf(instance);
    if (!prototype) return [];
    return this.accessor.markedMethods(prototype).map((marked) => {
      const owner = `${classNameOf(prototype)}.${String(marked.key)}`;
      const host = wrapper.host?.name ?? 'an unknown module';
      const own = marksOfInstance(this.route, owner, marked);
      const found = this.#method(wrapper, { owner, host, instance, key: marked.key }, own);
      return own.mark ? found : { ...found, elsewhere: marked.mark?.definition };
    });
  }

  #method(
    wrapper: ProviderWrapper,
    location: MethodLocation,
    { mark, recurring, cron }: MarkedMethod,
  ): FoundOnMethod {
    if (!mark && !recurring && !cron) return NOTHING;
    const [first] = recurring?.declarations ?? [];
    const decorator = mark ? decoratorOf(mark) : first ? recurringDecoratorOf(first) : '@Cron';
    // Check for a transient provider first. Nest reports the dependency tree of such a provider as static, and exposes
    // an instance whose constructor never ran.
    if (wrapper.isTransient) throw ratchetError('TRANSIENT_HANDLER', location.owner, decorator);
    const adopted = cron ? this.#adopted(wrapper, location, cron, recurring) : NOTHING;
    if (!mark && !recurring) return adopted;
    const call = this.#callOf(wrapper, location);
    const { schedules, handlers } = recurring ? this.#recurring(location, recurring, mark, call) : adopted;
    if (!mark) return { schedules, handlers };
    return {
      schedules,
      handlers: [...handlers, { ...location, ...this.#build(location.owner, mark, call) }],
    };
  }

  #recurring(
    location: MethodLocation,
    { declarations }: RecurringMark,
    mark: MarkedMethod['mark'],
    call: CallMethod,
  ): FoundOnMethod {
    if (mark?.failureOf) {
      const problem =
        `cannot be combined with ${decoratorOf(mark)}, because a failure handler is called with a failed job. ` +
        'Use a separate method.';
      throw ratchetError('JOB_DECORATOR_MISPLACED', location.owner, '@Recurring', problem);
    }
    const on = { owner: location.owner, job: mark?.definition };
    const found = declarations.map((declaration) => ({
      ...location,
      ...buildSchedule(declaration, on, this.defaults),
      by: declaration,
    }));
    if (mark) return { schedules: found, handlers: [] };
    const handlers = found.map(({ definition, schedule: { spec, takesPayload }, by }): FoundHandler => ({
      ...location,
      definition,
      transactional: by.transactional,
      ...(spec.scope === 'node' ? { ofNode: true } : {}),
      invoke: (payload, context) => call(takesPayload ? [payload, context] : [context], context),
    }));
    return { schedules: found, handlers };
  }

  /**
   * Builds the schedule and the handler for a `@Cron` method. As with @nestjs/schedule, the method is called without
   * arguments, guards or interceptors.
   */
  #adopted(
    wrapper: ProviderWrapper,
    location: MethodLocation,
    cron: object,
    recurring: RecurringMark | undefined,
  ): FoundOnMethod {
    if (recurring) {
      const problem =
        'cannot be combined with @Recurring, because adoptCron turns both into schedules. Remove one of them.';
      throw ratchetError('JOB_DECORATOR_MISPLACED', location.owner, '@Cron', problem);
    }
    const { owner } = location;
    const { declaration, ...adopted } = translateCron(owner, cron);
    const found = buildSchedule(declaration, { owner, job: undefined }, this.defaults);
    const schedule = { ...found.schedule, adopted };
    const call = directCall(wrapper, location);
    const invoke: RegisteredHandler['invoke'] = (_, context) => call([], context);
    return {
      schedules: [{ ...location, ...found, schedule, by: cron }],
      handlers: [{ ...location, definition: found.definition, invoke }],
    };
  }
}

function addSchedule(schedules: Map<string, Scheduled>, scheduled: Scheduled): void {
  const { id } = scheduled.schedule.spec;
  const earlier = schedules.get(id);
  if (earlier && isSameMethod(earlier, scheduled) && earlier.by === scheduled.by) return;
  if (earlier) {
    const decorator = scheduled.schedule.adopted ? '@Cron' : '@Recurring';
    throw ratchetError(
      'DUPLICATE_SCHEDULE',
      id,
      describeLocation(earlier, scheduled),
      describeLocation(scheduled, earlier),
      decorator,
      fixForSecondInstance(earlier, scheduled),
    );
  }
  schedules.set(id, scheduled);
}

function addHandler(handlers: Map<string, FoundHandler>, handler: FoundHandler): void {
  const earlier = handlers.get(handler.definition.name);
  if (earlier && isSameMethod(earlier, handler)) return;
  if (earlier) throw duplicateHandlerError(earlier, handler, fixForSecondInstance(earlier, handler));
  handlers.set(handler.definition.name, handler);
}

/** Returns the advice for one method that was found twice, because Nest has created two instances of its class. */
function fixForSecondInstance(one: MethodLocation, other: MethodLocation): string | undefined {
  const prototype = prototypeOf(one.instance);
  const isSameClass = prototype !== null && prototype === prototypeOf(other.instance);
  if (!isSameClass || one.instance === other.instance || one.key !== other.key) return undefined;
  const name = classNameOf(prototype);
  return one.host === other.host
    ? `${one.host} creates ${name} twice. Import that module only once, provide the class once, and use "useExisting" for further tokens.`
    : `Both modules list ${name} in their "providers", so Nest creates it twice. List it in one module only. ` +
        'If the other module needs it, add it to the "exports" of the first module, and import that module.';
}

/**
 * True if both are the same method of the same instance, which must not count as a duplicate handler. An instance is
 * discovered twice if a factory provider just returns one of its injected dependencies.
 */
function isSameMethod(one: MethodLocation, other: MethodLocation): boolean {
  return one.instance === other.instance && one.key === other.key;
}

/**
 * Returns the prototype, or `null` if there is none or it cannot be read. A provider can be any value, even a revoked
 * proxy.
 */
function prototypeOf(value: object): object | null {
  try {
    return Reflect.getPrototypeOf(value);
  } catch {
    return null;
  }
}
