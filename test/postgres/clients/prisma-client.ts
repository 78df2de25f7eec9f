/**
 * Prisma's real runtime, set up as `prisma generate` would for a schema without models. The generator is a hundred packages and
 * downloads an engine when it is installed; a generated client runs in test/fixtures/clients.
 */
import { createRequire } from 'node:module';
import { PrismaPg } from '@prisma/adapter-pg';
import type pg from 'pg';

export interface PrismaClient {
  $queryRawUnsafe(text: string): Promise<Record<string, unknown>[]>;
  $transaction<T>(work: (tx: PrismaClient) => Promise<T>, options?: object): Promise<T>;
  $extends(extension: object): PrismaClient;
  $disconnect(): Promise<void>;
}

const load = (file: string): unknown => createRequire(import.meta.url)(`@prisma/client/${file}`);
const COMPILER = 'runtime/query_compiler_fast_bg.postgresql';
declare const WebAssembly: { compile(bytes: Buffer): Promise<unknown> };

export function prismaOn(pool: pg.Pool): PrismaClient {
  const runtime = load('runtime/client') as {
    getPrismaClient(config: object): new (options: object) => PrismaClient;
  };
  const Client = runtime.getPrismaClient({
    previewFeatures: [],
    clientVersion: (load('package.json') as { version: string }).version,
    activeProvider: 'postgresql',
    inlineSchema: 'datasource db {\n provider = "postgresql"\n}',
    runtimeDataModel: { models: {}, enums: {}, types: {} },
    parameterizationSchema: { strings: [], graph: 'AAAA' },
    compilerWasm: {
      getRuntime: async () => load(`${COMPILER}.js`),
      getQueryCompilerWasmModule: () =>
        WebAssembly.compile(
          Buffer.from((load(`${COMPILER}.wasm-base64.js`) as { wasm: string }).wasm, 'base64'),
        ),
      importName: './query_compiler_fast_bg.js',
    },
  });
  return new Client({ adapter: new PrismaPg(pool) });
}
