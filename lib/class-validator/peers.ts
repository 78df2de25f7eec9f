/**
 * Loads the optional peer dependencies class-validator and class-transformer for `classSchema`. This file must load the
 * same copies as the app, because those copies hold the metadata of the app's decorators.
 */
import { Module } from 'node:module';
import { types } from 'node:util';
import type * as ClassTransformer from 'class-transformer';
import type * as ClassValidator from 'class-validator';
import { ratchetError } from '../errors/catalogue.js';
import { requirePeer } from './require-peer.cjs';

export interface Peers {
  readonly transformer: Pick<typeof ClassTransformer, 'plainToInstance'>;
  readonly validator: Pick<typeof ClassValidator, 'validate' | 'getMetadataStorage'>;
}

type Require = typeof requirePeer;

/**
 * Loads class-validator and class-transformer. Both are CommonJS, so `require` finds the same copies as the app's
 * `import`. `require` is also synchronous, so a missing package is reported by the call that creates the schema.
 *
 * @param loaders - The `require` functions to try in order. By default, the search starts at this package, and then at
 * the working directory, which helps when this package is linked.
 * @throws `CLASS_SCHEMA_PACKAGE_MISSING`
 */
export function loadPeers(
  loaders: readonly Require[] = [
    requirePeer,
    // The call goes through `Module`, because webpack would try to process a bare `createRequire` call.
    Module.createRequire(`${process.cwd()}/package.json`),
  ],
): Peers {
  return {
    validator: load(loaders, 'class-validator') as typeof ClassValidator,
    transformer: load(loaders, 'class-transformer') as typeof ClassTransformer,
  };
}

/**
 * Returns the loaded copy of class-transformer that holds the decorators of `dto`, if any. Each copy keeps its own
 * decorators, and ignores `@Type` and `@Transform` of the others. The copies of class-validator share their decorators.
 */
export function transformerOf(dto: object): Peers['transformer'] | undefined {
  const { cache } = Module.createRequire(`${process.cwd()}/package.json`);
  for (const path of Object.keys(cache)) {
    if (!/class-transformer[\\/]cjs[\\/]storage\.js$/.test(path)) continue;
    const { defaultMetadataStorage = {} } = (cache[path]?.exports ?? {}) as {
      defaultMetadataStorage?: object;
    };
    if (
      Object.entries(defaultMetadataStorage).some(
        ([name, map]) => name.endsWith('Metadatas') && knows(map, dto),
      )
    )
      return cache[path.replace(/storage\.js$/, 'index.js')]?.exports as Peers['transformer'] | undefined;
  }
  return undefined;
}

function knows(decorators: unknown, dto: object | null): boolean {
  return (
    dto !== null &&
    types.isMap(decorators) &&
    (decorators.has(dto) || knows(decorators, Reflect.getPrototypeOf(dto)))
  );
}

function load(loaders: readonly Require[], name: Parameters<Require>[0]): unknown {
  let problem: unknown;
  for (const loader of loaders) {
    try {
      return loader(name);
    } catch (error) {
      problem ??= error;
    }
  }
  const { code } = problem as { readonly code?: unknown };
  const reason = code === 'MODULE_NOT_FOUND' ? 'is not installed' : 'could not be loaded';
  throw ratchetError('CLASS_SCHEMA_PACKAGE_MISSING', name, reason, problem);
}
