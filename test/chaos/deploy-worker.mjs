/**
 * An HTTP app as people write it, with a stream that never ends. argv as for worker.mjs; `main` among the options says what its
 * main.ts does about signals.
 */
import { get } from 'node:http';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library] = process.argv.slice(2);
const { Job, JobScheduler, RatchetModule, RatchetRuntime } = await import(library);
const { main, ...settings } = JSON.parse(options);
const say = (event, detail = {}) => console.log(JSON.stringify({ event, ...detail }));

class Handlers {
  long(_payload, ctx) {
    if (main === 'beginDrain') runtime.beginDrain();
    say('begin', { job: ctx.jobId });
    return new Promise((resolve) => ctx.signal.addEventListener('abort', resolve));
  }
}
Job('long')(Handlers.prototype, 'long', Object.getOwnPropertyDescriptor(Handlers.prototype, 'long'));
class App {}
Module({ imports: [RatchetModule.forRoot({ connection: url, nodeId, ...settings })], providers: [Handlers] })(
  App,
);

const app = await NestFactory.create(App, { logger: ['error', 'warn'] });
const runtime = app.get(RatchetRuntime);
app.use((_request, response) => response.write('data: hello\n\n'));
if (main === 'hooks') {
  app.enableShutdownHooks();
  void runtime.drained().then(async () => {
    const { id } = await app.get(JobScheduler).enqueueNamed('long', {});
    say('child', { job: id });
  });
}
if (main === 'own listener')
  process.once('SIGTERM', () => setTimeout(() => say('ended', { state: runtime.state })));
if (main === 'signal-exit 3') (await import('signal-exit-old')).default(() => say('exit'));
if (main === 'signal-exit 4') (await import('signal-exit')).onExit(() => void say('exit'));
await app.listen(0, '127.0.0.1');
get(await app.getUrl(), () => say('ready'));
