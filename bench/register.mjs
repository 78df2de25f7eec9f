/**
 * Measures a loop that awaits `register()` or `unregister()`, on a running node that already has many handlers.
 *
 *   npm run build && node bench/register.mjs [--calls 500] [--limit own|shared]
 */
import 'reflect-metadata';
import { parseArgs } from 'node:util';
import { NestFactory } from '@nestjs/core';
import { defineLimit, RatchetHandlers, RatchetModule } from '../build/index.js';
import { MemoryStore } from '../build/stores/memory/memory-store.js';
import { freshDatabase, startServer } from './server.mjs';

const { values } = parseArgs({
  options: { calls: { type: 'string', default: '500' }, limit: { type: 'string' } },
});
const calls = Number(values.calls);
const policy = { own: { concurrency: 5 }, shared: { limits: [defineLimit('shared', { concurrency: 5 })] } }[
  values.limit
];
const server = await startServer();
try {
  for (const store of ['memory', 'postgres']) {
    for (const count of [500, 5_000]) {
      const options =
        store === 'memory'
          ? { store: new MemoryStore() }
          : { connection: (await freshDatabase(server.url, 'bench_register')).url };
      const app = await NestFactory.createApplicationContext(RatchetModule.forRoot(options), {
        logger: ['error'],
      });
      const handlers = app.get(RatchetHandlers);
      const register = (name) => handlers.register(name, () => {}, policy);
      const unregister = (name) => handlers.unregister(name);
      await Promise.all(Array.from({ length: count }, (_, index) => register(`queue.${index}`)));
      for (const [call, run] of Object.entries({ register, unregister })) {
        const [startMs, cpu] = [performance.now(), process.cpuUsage()];
        for (let index = 0; index < calls; index += 1) await run(`late.${index}`);
        const { user, system } = process.cpuUsage(cpu);
        const [tookMs, cpuMs] = [performance.now() - startMs, (user + system) / 1_000].map((ms) =>
          (ms / calls).toFixed(2),
        );
        console.log(
          `${store}, ${count} handlers: ${call} takes ${tookMs} ms, and ${cpuMs} ms of the app's CPU`,
        );
      }
      await app.close();
    }
  }
} finally {
  await server.stop();
}
