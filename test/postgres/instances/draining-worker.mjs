/**
 * A worker with the instances a and b. Each runs one job that ends only when both instances are draining, and b's job then
 * enqueues on a, which has drained by then. The arguments are the same as those of test/chaos/worker.mjs.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, , options, library] = process.argv.slice(2);
const { Job, RatchetInstances, RatchetModule, RatchetRuntime } = await import(library);
const say = (event, detail) => process.stdout.write(`${JSON.stringify({ event, ...detail })}\n`);
const stateOf = (name) => instances.get(name).get(RatchetRuntime).state;

class Jobs {
  async work(_, { instance }) {
    say('begin');
    while (stateOf('a') === 'running' || stateOf('b') === 'running') await sleep(5);
    if (instance === 'b') {
      while (stateOf('a') === 'draining') await sleep(5);
      // This is enough time for a to close its connections, if a does not wait for b.
      await sleep(300);
      await instances.get('a').scheduler.enqueueNamed('work', null, { delay: '1h' });
    }
  }
}
const descriptor = Object.getOwnPropertyDescriptor(Jobs.prototype, 'work');
Job('work', { instance: 'all' })(Jobs.prototype, 'work', descriptor);
const { schema, hasHooks } = JSON.parse(options);
class App {}
Module({
  imports: ['a', 'b'].map((name) =>
    RatchetModule.forRoot({ name, group: 'all', connection: url, schema: schema + name, drainTimeout: '5s' }),
  ),
  providers: [Jobs],
})(App);

const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
if (hasHooks) app.enableShutdownHooks(['SIGTERM']);
const instances = app.get(RatchetInstances);
for (const { scheduler } of instances.list()) await scheduler.enqueueNamed('work');
