/**
 * Knows all instances of one app, and rejects names that contradict each other. The providers of each instance and
 * `RatchetInstances` use the directory. It depends on no instance, so any provider can inject it without a cycle.
 */
import type { InjectionToken } from '@nestjs/common';
import { ModuleRef, type ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import { listOf, showValue } from '../../errors/wording.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import {
  DEFAULT_INSTANCE,
  type InstanceIdentity,
  InstanceRoute,
  knownNames,
} from '../../jobs/rules/instance-route.js';
import { nestLogger } from '../../support/logging/line-logger.js';
import { EngineLogger } from '../../support/logging/engine-logger.js';
import { EngineEvents } from '../../events/engine-events.js';
import type { Token } from '../ports.js';
import { getRatchetToken } from './instance-tokens.js';

/** The token of an instance's `InstanceIdentity`. The module of every instance provides a value under this token. */
export const INSTANCE_IDENTITY = Symbol('ratchet: instance identity');

/** One instance of the app. */
export class InstanceEntry implements InstanceIdentity {
  readonly name: string;
  readonly group: string | undefined;
  /** The handlers that Ratchet itself runs on this instance. Add them before the hooks of the modules run. */
  readonly builtInHandlers: RegisteredHandler[] = [];
  /** Resolves when Nest has created the providers of this instance. Never resolves if the boot fails. */
  readonly created: Promise<void>;
  markCreated: () => void = () => {};

  constructor(
    { name, group }: InstanceIdentity,
    private readonly moduleRef: () => ModuleRef,
  ) {
    this.name = name;
    this.group = group;
    this.created = new Promise((resolve) => (this.markCreated = resolve));
  }

  /** Returns this instance's provider for a token of the default instance. Call it only after `created` has resolved. */
  get<T>(token: Token<T>): T {
    return this.moduleRef().get<T>(getRatchetToken(token as InjectionToken, this.name), { strict: true });
  }
}

export class InstanceDirectory {
  /** The default instance comes first, and the others follow by name. So the order of imports does not matter. */
  readonly entries: readonly InstanceEntry[];
  /** True from the moment when all instances have been created, until Nest starts to initialize the first one. */
  awaitsInit = false;
  /** Aborted with the error when a provider of any instance fails the boot. */
  readonly bootFailure = new AbortController();
  readonly #locations = new Map<string, string>();
  #cronAdopter: string | undefined;

  /** @throws `MODULE_IMPORTED_TWICE`, `INSTANCE_CONFLICT` */
  constructor(modules: ModulesContainer) {
    const sortKey = ({ name }: InstanceEntry): string => (name === DEFAULT_INSTANCE ? '' : name);
    this.entries = [...modules.values()]
      .flatMap(({ providers }) => {
        const identity = providers.get(INSTANCE_IDENTITY)?.instance as InstanceIdentity | undefined;
        return identity
          ? new InstanceEntry(identity, () => providers.get(ModuleRef)?.instance as ModuleRef)
          : [];
      })
      .sort((one, other) => (sortKey(one) < sortKey(other) ? -1 : 1));
    requireDistinctNames(this.entries);
  }

  /** @throws An error with the code `UNKNOWN_INSTANCE`. */
  entry(name: string): InstanceEntry {
    const entry = this.entries.find((candidate) => candidate.name === name);
    if (entry) return entry;
    const problem = this.entries.some(({ group }) => group === name)
      ? `"${name}" is a group, not an instance. Use pick() or list() for a group.`
      : name === DEFAULT_INSTANCE
        ? 'This app has only named instances, so pass a name.'
        : `This app has no instance named ${showValue(name)}.`;
    throw ratchetError('UNKNOWN_INSTANCE', `${problem} ${knownNames(this.entries, name, 'names')}`);
  }

  routeOf(name: string): InstanceRoute {
    return new InstanceRoute(this.entry(name), this.entries);
  }

  /** Reserves a store's `location` for the instance `name`. Returns the instance that reserved that location first. */
  claimLocation(location: string, name: string): string {
    const owner = this.#locations.get(location) ?? name;
    this.#locations.set(location, owner);
    return owner;
  }

  /**
   * Gives the app's `@Cron` methods to the instance `name`. `@Cron` cannot name an instance, so the option `adoptCron`
   * decides.
   *
   * @throws An error if another instance has that option too.
   */
  adoptCron(name: string): void {
    this.#cronAdopter ??= name;
    if (this.#cronAdopter === name) return;
    const both = [this.#cronAdopter, name].sort().map((each) => `"${each}"`);
    throw ratchetError(
      'INSTANCE_CONFLICT',
      `The instances ${listOf(both, 'and')} both have the option adoptCron, so each @Cron method would run twice. ` +
        'Set adoptCron on one instance only.',
    );
  }
}

function requireDistinctNames(entries: readonly InstanceIdentity[]): void {
  for (const { name } of entries) {
    const count = entries.filter((other) => other.name === name).length;
    if (count > 1) throw ratchetError('MODULE_IMPORTED_TWICE', count, name);
    if (entries.some(({ group }) => group === name)) {
      throw ratchetError(
        'INSTANCE_CONFLICT',
        `"${name}" is the name of an instance and of a group, so the option instance of a job would be ambiguous. ` +
          'Rename the group.',
      );
    }
  }
}

/** Returns the logger of a module that serves all instances, such as the dashboard. The first instance decides what is silenced. */
export function loggerOfApp(app: Pick<ModuleRef, 'get'>, context: string): EngineLogger {
  try {
    const [first] = app.get(InstanceDirectory, { strict: false }).entries as [InstanceEntry];
    return first.get(EngineEvents).logger.writingTo(nestLogger(context, undefined));
  } catch {
    // The app lacks `RatchetModule`, which the caller reports.
    return new EngineLogger().named(context);
  }
}
