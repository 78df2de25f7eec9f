/**
 * A worker for small-heap.spec.ts, which starts it with a small heap. Its arguments are the compiled library and the database.
 * A job `large` first waits, so that the test can give it records. It replays those when the signal comes.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [library, connection] = process.argv.slice(2);
const { defineSignal, Job, RatchetModule } = await import(library);
const Go = defineSignal('go');

class Jobs {
  async large({ steps, keepsResults }, ctx) {
    const kept = [];
    let characters = 0;
    for (let index = 0; ctx.execution > 1 && index < steps; index++) {
      const page = await ctx.step(`page ${index}`, () => '');
      characters += page.length;
      if (keepsResults) kept.push(page);
    }
    await ctx.waitForSignal('go', Go.for(ctx.jobId));
    return { characters, kept: kept.length };
  }

  plain() {
    return 'ran';
  }
}
for (const name of ['large', 'plain'])
  Job(name)(Jobs.prototype, name, Object.getOwnPropertyDescriptor(Jobs.prototype, name));

class App {}
Module({ imports: [RatchetModule.forRoot({ connection, concurrency: 12 })], providers: [Jobs] })(App);
process.on('disconnect', () => process.exit());
await NestFactory.createApplicationContext(App, { logger: false });
