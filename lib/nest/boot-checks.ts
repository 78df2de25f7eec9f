/** Refuses at boot an app with two engines or two copies of the package, and knows which copy this is. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { ModulesContainer } from '@nestjs/core';
import {
  ModuleImportedTwiceError,
  PackageLoadedTwiceError,
  PortOutsideModuleError,
} from '../errors/boot-errors.js';
import { RatchetEvents } from '../events/ratchet-events.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { PORT_TOKENS } from './ports.js';

/** Where this package lies. A bundle has no such place, or names one that holds something else or is gone. */
const PACKAGE_FOLDER = locate();

/** Of this package, for the node's row and the boot line. `unknown` in a bundle, which has no package.json of ours. */
export const PACKAGE_VERSION = (PACKAGE_FOLDER && versionIn(PACKAGE_FOLDER)) ?? 'unknown';

/** Tokens that only the core module may provide, with the option that replaces them where there is one. */
const RESERVED: readonly (readonly [token: { readonly name: string }, option: string | undefined])[] = [
  ...Object.entries(PORT_TOKENS).map(([option, token]) => [token, option] as const),
  [JobScheduler, undefined],
  [RecurringScheduler, undefined],
  [RatchetEvents, undefined],
  [RatchetRuntime, undefined],
];

/**
 * Mistakes in the module graph that Nest would let pass and that would only show as jobs that do not run: two engines,
 * two copies of the package, a port provided where the engine does not look.
 */
export function guardModuleGraph(modules: ModulesContainer, core: unknown): void {
  refuseSecondCopy();
  const all = [...modules.values()];
  const engines = all.filter((module) => module.metatype === core).length;
  if (engines > 1) throw new ModuleImportedTwiceError(engines);
  for (const module of all) {
    if (module.metatype === core) continue;
    for (const [token, option] of RESERVED) {
      if (module.providers.has(token as never))
        throw new PortOutsideModuleError(token.name, module.name, option);
    }
  }
}

const REGISTRY = Symbol.for('nestjs-ratchet:copies');

const processWide = globalThis as unknown as Record<symbol, Set<string> | undefined>;
const copies = (processWide[REGISTRY] ??= new Set());
copies.add(PACKAGE_FOLDER ?? 'in a bundle');

/**
 * Two copies of the package have different classes, so `JobScheduler` of one is no token of the other and Nest would
 * only say that it cannot be resolved.
 *
 * @throws PackageLoadedTwiceError naming the folders.
 */
export function refuseSecondCopy(): void {
  if (copies.size > 1) throw new PackageLoadedTwiceError([...copies]);
}

function locate(): string | undefined {
  try {
    // Not `new URL(…, import.meta.url)`, which bundlers take for an import.
    return join(fileURLToPath(import.meta.url), '../../../');
  } catch {
    return undefined;
  }
}

function versionIn(folder: string): string | undefined {
  try {
    const text = readFileSync(join(folder, 'package.json'), 'utf8');
    const { name, version } = JSON.parse(text) as { name?: string; version?: string };
    return name === 'nestjs-ratchet' ? version : undefined;
  } catch {
    return undefined;
  }
}
