/**
 * Fails the boot if an instance depends on `RatchetInstances`. That provider waits until all instances exist, and Nest
 * does not see this wait. So Nest would report no cycle, and the boot would hang. instances.module.ts calls this file.
 */
import type { InjectionToken } from '@nestjs/common';
import type { ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import { describeInstance, type InstanceIdentity } from '../../jobs/rules/instance-route.js';
import { INSTANCE_IDENTITY } from './instance-directory.js';
import { dependenciesOfClass, getRatchetToken, isForwardReference } from './instance-tokens.js';
import { JointShutdown } from './joint-shutdown.js';
import { RatchetInstances } from './ratchet-instances.js';

type NestModule = NonNullable<ReturnType<ModulesContainer['get']>>;
type NestProvider = NonNullable<ReturnType<NestModule['providers']['get']>>;

/** @throws An error with the code `INSTANCE_CONFLICT` that names the provider which injects `RatchetInstances`. */
export function refuseDependencyCycle(modules: ModulesContainer): void {
  const visited = new Set<NestProvider>();
  for (const { providers } of modules.values()) {
    const identity = providers.get(INSTANCE_IDENTITY)?.instance as InstanceIdentity | undefined;
    // An instance counts as created when its `JointShutdown` is.
    const last = identity && providers.get(getRatchetToken(JointShutdown, identity.name));
    const injector = last && findInjector(last, visited);
    if (!injector) continue;
    const { inject, metatype, token } = injector;
    const label = inject ? `the factory of ${nameOf(token)}` : nameOf(metatype);
    throw ratchetError(
      'INSTANCE_CONFLICT',
      `Ratchet cannot create ${describeInstance(identity.name)}, because that instance depends on ${label}, which ` +
        'injects RatchetInstances. RatchetInstances exists only after all instances. Inject ModuleRef there instead, ' +
        'and call moduleRef.get(RatchetInstances, { strict: false }) in onModuleInit or later.',
    );
  }
}

/** Returns the provider that injects `RatchetInstances`, if `provider` is that provider or waits for it. */
function findInjector(provider: NestProvider, visited: Set<NestProvider>): NestProvider | undefined {
  if (visited.has(provider)) return undefined;
  visited.add(provider);
  const tokens = dependenciesOf(provider);
  // Nest does not wait for a provider that has a forward reference.
  if (tokens.some(isForwardReference)) return undefined;
  if (tokens.includes(RatchetInstances)) return provider;
  for (const token of tokens) {
    const dependency = provider.host && lookUp(provider.host, token as InjectionToken);
    const injector = dependency && findInjector(dependency, visited);
    if (injector) return injector;
  }
  return undefined;
}

function dependenciesOf({ inject, metatype }: NestProvider): unknown[] {
  if (!inject) return typeof metatype === 'function' ? dependenciesOfClass(metatype) : [];
  return inject.map((entry: unknown) => (entry as { token?: unknown } | undefined)?.token ?? entry);
}

/** Returns the module's own provider for a token, or else the one that the nearest imported module exports. */
function lookUp(host: NestModule, token: InjectionToken): NestProvider | undefined {
  const modules = new Set([host]);
  for (const module of modules) {
    const provider = module.providers.get(token);
    if (provider && (module === host || module.exports.has(token))) return provider;
    for (const imported of module.imports)
      if (module === host || module.exports.has(imported.metatype)) modules.add(imported);
  }
  return undefined;
}

function nameOf(token: unknown): string {
  if (typeof token === 'symbol') return String(token.description);
  return typeof token === 'function' ? token.name : String(token);
}
