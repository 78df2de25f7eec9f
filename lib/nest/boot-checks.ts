/**
 * Fails the boot if the app loads two copies of this package, or provides one of Ratchet's tokens in its own module.
 * `RatchetModule` and the testing module run these checks.
 */
import type { ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../errors/catalogue.js';
import { RatchetEvents } from '../events/ratchet-events.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { PACKAGE_FOLDER } from '../support/package-version.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { PORT_TOKENS } from './ports.js';

/**
 * The tokens that only the core module may provide. Each comes with the module option that replaces it, if there is
 * one.
 */
const RESERVED_TOKENS: readonly (readonly [token: { readonly name: string }, option: string | undefined])[] =
  [
    ...Object.entries(PORT_TOKENS).map(([option, token]) => [token, option] as const),
    [JobScheduler, undefined],
    [RecurringScheduler, undefined],
    [RatchetEvents, undefined],
    [RatchetRuntime, undefined],
  ];

/**
 * Throws for mistakes in the module graph that Nest accepts, and whose only symptom would be that jobs do not run: two
 * copies of the package, or a Ratchet token that another module provides.
 */
export function guardModuleGraph(modules: ModulesContainer, core: unknown): void {
  refuseSecondCopy();
  for (const module of modules.values()) {
    if (module.metatype === core) continue;
    for (const [token, option] of RESERVED_TOKENS) {
      if (module.providers.has(token as never))
        throw ratchetError('PORT_OUTSIDE_MODULE', token.name, module.name, option);
    }
  }
}

const REGISTRY = Symbol.for('nestjs-ratchet:copies');

const processWide = globalThis as unknown as Record<symbol, Set<string> | undefined>;
const copies = (processWide[REGISTRY] ??= new Set());
copies.add(PACKAGE_FOLDER ?? 'in a bundle');

/**
 * Throws if the process has loaded more than one copy of the package. Each copy has separate classes, and therefore
 * separate injection tokens. Without this check, Nest would only report that it cannot resolve `JobScheduler`.
 *
 * @throws `PACKAGE_LOADED_TWICE` with the folders of the copies.
 */
export function refuseSecondCopy(): void {
  if (copies.size > 1) throw ratchetError('PACKAGE_LOADED_TWICE', [...copies]);
}
