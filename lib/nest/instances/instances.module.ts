/**
 * Defines the module that exists once in an app, however many instances the app has. The module of every instance
 * imports it. It provides `RatchetInstances`, and notifies all instances when the app's boot has ended.
 */
import { Inject, Module, type OnApplicationBootstrap, type OnModuleDestroy } from '@nestjs/common';
import { ModulesContainer } from '@nestjs/core';
import { AppBoot } from '../../worker/node/app-boot.js';
import { factoryProvider } from '../ports.js';
import { StreamEnds } from '../stream-ends.js';
import { refuseDependencyCycle } from './dependency-cycle.js';
import { INSTANCE_IDENTITY, InstanceDirectory } from './instance-directory.js';
import { RatchetInstances } from './ratchet-instances.js';

/**
 * Nest has no hook after `onApplicationBootstrap`. But it calls that hook module by module, starting with the module
 * that is farthest from the root module. This module sets its distance from the root to -1, so its bootstrap hook runs
 * last and its shutdown hook runs first.
 */
@Module({
  providers: [
    factoryProvider(InstanceDirectory, [ModulesContainer], (modules) => new InstanceDirectory(modules)),
    factoryProvider(RatchetInstances, [InstanceDirectory, ModulesContainer], createInstances),
  ],
  exports: [InstanceDirectory, RatchetInstances],
})
export class RatchetInstancesModule implements OnApplicationBootstrap, OnModuleDestroy {
  constructor(
    @Inject(ModulesContainer) modules: ModulesContainer,
    @Inject(InstanceDirectory) private readonly directory: InstanceDirectory,
  ) {
    for (const module of modules.values()) {
      const isThisModule = module.metatype === RatchetInstancesModule;
      if (isThisModule) module.distance = -1;
      if (isThisModule || (module.providers.has(INSTANCE_IDENTITY) && !module.isGlobal))
        orderByDistance(module);
    }
  }

  onApplicationBootstrap(): void {
    for (const boot of this.#boots()) boot.endHooks();
  }

  async onModuleDestroy(): Promise<void> {
    for (const entry of this.directory.entries) entry.get(StreamEnds).limitWaits();
    // All instances drain at the same time, so that their timeouts do not add up.
    await Promise.all(this.#boots().flatMap((boot) => boot.beforeShutdown() ?? []));
  }

  #boots(): AppBoot[] {
    return this.directory.entries.map((entry) => entry.get(AppBoot));
  }
}

/**
 * Keeps a module's hooks at the position that its distance gives them. Nest 12.9 treats every module from which a global
 * module injects like a global one, and sets its `hooksPriority` later. Jobs would then start before the app's bootstrap
 * hooks have ended, and an instance could close after its database.
 */
function orderByDistance(module: object): void {
  Object.defineProperty(module, 'hooksPriority', { configurable: true, get: () => 0, set: () => {} });
}

/** Waits for the providers of all instances, so that the app can use `RatchetInstances` in a constructor. */
async function createInstances(
  directory: InstanceDirectory,
  modules: ModulesContainer,
): Promise<RatchetInstances> {
  refuseDependencyCycle(modules);
  await Promise.all(directory.entries.map(({ created }) => created));
  directory.awaitsInit = true;
  return new RatchetInstances(directory);
}
