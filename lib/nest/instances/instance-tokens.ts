/**
 * Gives each named instance injection tokens of its own. A named instance has the same providers as the default one,
 * and `renameProviders` replaces their tokens. So a plain token such as `JobScheduler` always means the default
 * instance, also for `app.get` and `overrideProvider`.
 */
import {
  type FactoryProvider,
  type ForwardReference,
  Inject,
  type InjectionToken,
  type Provider,
  type Type,
} from '@nestjs/common';
import { JobScheduler } from '../../client/job-scheduler.js';
import { DEFAULT_INSTANCE, readInstanceName } from '../../jobs/rules/instance-route.js';
import { readInput } from '../../support/input/reader.js';
import { withInstanceLoggers } from '../../support/logging/line-logger.js';
import { argumentRefusal } from '../../support/input/option-section.js';

/**
 * Returns the injection token of a provider of one instance, for `inject`, `app.get` and `overrideProvider`.
 *
 * @param token - The token that the provider has in the default instance, such as `RecurringScheduler`.
 * @param name - The name of the instance. Without a name, or with `'default'`, the result is `token` itself.
 * @throws `INVALID_OPTION` if `name` is not a valid name.
 *
 * @example
 * constructor(@Inject(getRatchetToken(RecurringScheduler, 'billing')) schedules: RecurringScheduler) {}
 */
export function getRatchetToken(token: InjectionToken, name?: string): InjectionToken {
  if (name === undefined || name === DEFAULT_INSTANCE) return token;
  return `${labelOf(token)}(${readInput(name, 'name', argumentRefusal(), readInstanceName)})`;
}

/**
 * Returns the injection token of an instance's `JobScheduler`, for `inject`, `app.get` and `overrideProvider`.
 *
 * @param name - The name of the instance. Without a name, or with `'default'`, the result is `JobScheduler` itself.
 * @throws `INVALID_OPTION` if `name` is not a valid name.
 */
export function getJobSchedulerToken(name?: string): InjectionToken {
  return getRatchetToken(JobScheduler, name);
}

/**
 * Injects the `JobScheduler` of the instance that `RatchetModule.forRoot({ name })` created.
 *
 * @param name - The name of the instance. Without a name, the scheduler of the default instance is injected.
 * @throws `INVALID_OPTION` if `name` is not a valid name.
 *
 * @example
 * constructor(@InjectJobScheduler('billing') private readonly billing: JobScheduler) {}
 */
export function InjectJobScheduler(name?: string): PropertyDecorator & ParameterDecorator {
  return Inject(getJobSchedulerToken(name));
}

const labels = new Map<InjectionToken, string>();

/** Returns a readable label that no other token has. A minifier can give several classes the same name. */
function labelOf(token: InjectionToken): string {
  let label = labels.get(token);
  if (label === undefined) {
    const text = typeof token === 'symbol' ? String(token.description) : token;
    const base = typeof text === 'string' ? text : text.name;
    label = [...labels.values()].includes(base) ? `${base}#${labels.size}` : base;
    labels.set(token, label);
  }
  return label;
}

export function tokenOf(provider: Provider): InjectionToken {
  return typeof provider === 'function' ? provider : provider.provide;
}

/**
 * Returns the providers for the instance `name`. Each token in `own` is replaced by that instance's token, both where
 * it is provided and where it is injected. All other tokens are left for Nest to resolve in the app.
 */
export function renameProviders(
  name: string,
  providers: readonly Provider[],
  own: ReadonlySet<unknown>,
): Provider[] {
  if (name === DEFAULT_INSTANCE) return [...providers];
  const rename = <T>(token: T): T => {
    if (isForwardReference(token)) return { forwardRef: () => rename(token.forwardRef()) } as T;
    return own.has(token) ? (getRatchetToken(token as InjectionToken, name) as T) : token;
  };
  return providers.map((given): Provider => {
    const provider = typeof given === 'function' ? { provide: given, useClass: given } : given;
    const provide = rename(provider.provide);
    const { useClass, useFactory, useExisting, inject } = provider as Partial<
      FactoryProvider & { useClass: Type; useExisting: unknown }
    >;
    if (useClass) return { ...provider, provide, useClass: renameDependencies(useClass, rename) };
    if (useExisting) return { ...provider, provide, useExisting: rename(useExisting) };
    if (!useFactory) return { ...provider, provide };
    return {
      ...provider,
      provide,
      inject: (inject ?? []).map((dependency) =>
        typeof dependency === 'object' && 'token' in dependency
          ? { ...dependency, token: rename(dependency.token) }
          : rename(dependency),
      ),
      useFactory: own.has(provider.provide)
        ? (...parts: unknown[]) => withInstanceLoggers(name, (): unknown => useFactory(...parts))
        : useFactory,
    };
  });
}

export function isForwardReference(token: unknown): token is ForwardReference<() => unknown> {
  return typeof token === 'object' && token !== null && 'forwardRef' in token;
}

/** The keys under which TypeScript and Nest's decorators store the dependencies of a class. */
const PARAMETER_TYPES = 'design:paramtypes';
const INJECTED_PARAMETERS = 'self:paramtypes';
const OPTIONAL_PARAMETERS = 'optional:paramtypes';
const INJECTED_PROPERTIES = 'self:properties_metadata';

function metadataOf<T>(Class: object, key: string): T[] {
  return (Reflect.getMetadata(key, Class) as T[] | undefined) ?? [];
}

/** Returns the tokens that Nest injects into the constructor and the properties of a class. */
export function dependenciesOfClass(Class: object): unknown[] {
  const tokens = [...metadataOf(Class, PARAMETER_TYPES)];
  for (const { index, param } of metadataOf<{ index: number; param: unknown }>(Class, INJECTED_PARAMETERS))
    tokens[index] = param;
  return [...tokens, ...metadataOf<{ type: unknown }>(Class, INJECTED_PROPERTIES).map(({ type }) => type)];
}

/**
 * Returns a subclass that injects the renamed tokens. Without this, a custom coordinator of a named instance that
 * injects `LockStore` would silently get the locks of the default instance.
 */
function renameDependencies(Base: Type, rename: <T>(token: T) => T): Type {
  if (dependenciesOfClass(Base).every((token) => rename(token) === token)) return Base;
  const read = <T>(key: string): T[] => metadataOf(Base, key);
  const types = read<unknown>(PARAMETER_TYPES);
  const parameters = read<{ param: unknown }>(INJECTED_PARAMETERS);
  const properties = read<{ type: unknown }>(INJECTED_PROPERTIES);
  const Renamed = class extends (Base as Type<object>) {};
  Object.defineProperty(Renamed, 'name', { value: Base.name });
  const write = (key: string, value: unknown[]): void => Reflect.defineMetadata(key, value, Renamed);
  write(PARAMETER_TYPES, types.map(rename));
  write(OPTIONAL_PARAMETERS, read(OPTIONAL_PARAMETERS));
  write(
    INJECTED_PARAMETERS,
    parameters.map((parameter) => ({ ...parameter, param: rename(parameter.param) })),
  );
  write(
    INJECTED_PROPERTIES,
    properties.map((property) => ({ ...property, type: rename(property.type) })),
  );
  return Renamed;
}
