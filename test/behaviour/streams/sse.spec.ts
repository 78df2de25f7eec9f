/** Tests `scheduler.stream` behind a real `@Sse` route, on Express and Fastify. */
import { once } from 'node:events';
import { Agent, get, type IncomingMessage, type Server } from 'node:http';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  Controller,
  Headers,
  type INestApplication,
  Inject,
  Module,
  Param,
  Sse,
  UseFilters,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { type JobContext, JobScheduler, RatchetExceptionFilter, type StreamEvent } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { measured, reaches } from '../metrics/scrape.js';
import { readAll, shown, valuesAfter } from './support.js';

@Controller()
@UseFilters(RatchetExceptionFilter)
class Answers {
  constructor(@Inject(JobScheduler) private readonly scheduler: JobScheduler) {}

  @Sse(':id')
  answer(@Param('id') id: string, @Headers('last-event-id') lastEventId?: string) {
    return this.scheduler.stream(id, { lastEventId, appearWithin: 0 });
  }
}
@Module({ controllers: [Answers] })
class AnswersModule {}

useRealTime();
let agent: Agent;
let web: INestApplication<Server>;
afterEach(() => (agent.destroy(), web.close()));
const apps = new HandlerApps();

describe.each([
  ['Express', () => new ExpressAdapter()],
  ['Fastify', () => new FastifyAdapter()],
])('an @Sse route on %s', (_, adapter) => {
  /** The job runs in one app, and another app serves the route. */
  async function serve(body: (ctx: JobContext) => unknown) {
    const { scheduler } = await apps.boot({ answer: (_payload, ctx) => body(ctx) }, { drainTimeout: 0 });
    const root = apps.module({}, { worker: false }, { imports: [AnswersModule, ...measured().imports] });
    web = await NestFactory.create<INestApplication<Server>>(root, adapter(), { abortOnError: false });
    // A connection that is left open would hold the close for longer than the test lasts.
    web.getHttpServer().keepAliveTimeout = 600_000;
    await web.listen(0, '127.0.0.1');
    agent = new Agent({ keepAlive: true });
    const job = await scheduler.enqueueNamed('answer');
    async function open(headers = {}, id = job.id) {
      const request = get(`${await web.getUrl()}/${id}`, {
        agent,
        headers: { accept: 'text/event-stream', ...headers },
      });
      const [response] = (await once(request, 'response')) as [IncomingMessage];
      let text = '';
      response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
      const events = () =>
        Array.from(text.matchAll(/^id: (.*)\ndata: (.*)\n\n/gm), ([, eventId, data]) => {
          return { id: eventId, data: JSON.parse(data!) as unknown } as StreamEvent;
        });
      const ended = new Promise((resolve) => response.on('close', resolve).on('error', resolve));
      return {
        response,
        events,
        text: () => text,
        ended,
        has: (part: string) => until(() => text.includes(part)),
      };
    }
    /** Reconnects as a browser does, because Nest 12 drops a client for which too many events are queued. */
    async function toEnd(first: Awaited<ReturnType<typeof open>>) {
      let events: StreamEvent[] = [];
      for (let client = first, connections = 1; connections < 40; connections += 1) {
        await client.ended;
        events = events.concat(client.events());
        if (events.at(-1)?.data.type === 'end') return { events, connections };
        client = await open({ 'last-event-id': events.at(-1)?.id ?? '' });
      }
      throw new Error(`The stream has not ended after ${events.length} events.`);
    }
    return { scheduler, job, open, toEnd };
  }

  it('continues after Last-Event-ID, and frees the reader of the client that has left', async () => {
    const gate = deferred();
    const { open } = await serve(
      async (ctx) => (ctx.emit('one\n\ndata: 🙂'), await gate.promise, ctx.emit('two')),
    );
    const first = await open();
    await until(() => first.events().length > 0);
    first.response.destroy();
    await reaches(web, 'stream_readers', 0);
    gate.resolve();
    const second = await open({ 'last-event-id': first.events().at(-1)!.id });
    await second.ended;
    expect(shown([...first.events(), ...second.events()])).toEqual(['one\n\ndata: 🙂', 'two', '<succeeded>']);
  });

  it('answers 400 to a bad Last-Event-ID, and 404 to a malformed job id', async () => {
    const { open } = await serve(() => undefined);
    const [bad, unknown] = [await open({ 'last-event-id': '7' }), await open({}, 'nope')];
    await Promise.all([bad.ended, unknown.ended]);
    expect([bad.response.statusCode, unknown.response.statusCode]).toEqual([400, 404]);
    expect(JSON.parse(bad.text())).toMatchObject({ code: 'INVALID_EVENT_ID' });
  });

  it('ends an open response at app.close(), without an end event', async () => {
    const { open } = await serve((ctx) => (ctx.emit('one'), once(ctx.signal, 'abort')));
    const client = await open();
    await client.has('one');
    await Promise.all([web.close(), client.ended]);
    expect(shown(client.events())).toEqual(['one']);
  });

  it.each([
    [150_000, 1],
    [12, 900_000],
  ])('gives a late client %i values of length %i over one connection', async (count, length) => {
    const { job, open, toEnd } = await serve((ctx) => {
      for (let no = 0; no < count; no += 1) ctx.emit('x'.repeat(length));
    });
    await job.result();
    const { events, connections } = await toEnd(await open());
    expect([events.length, connections]).toEqual([count + 1, 1]);
  });

  describe('with a client that stops reading', () => {
    const values = Array.from({ length: 4_000 }, (_value, no) => `${no} `.padEnd(10_000, 'x'));

    async function stall(count = values.length) {
      const { scheduler, job, open, toEnd } = await serve((ctx) =>
        values.slice(0, count).forEach((value) => ctx.emit(value)),
      );
      await job.result();
      const read = jest.spyOn(connectionOf(web).streams, 'read');
      const client = await open();
      client.response.pause();
      // Another reader gets the whole stream meanwhile, so the route has had the time to do the same.
      await readAll(scheduler, job);
      const lastNo = (await connectionOf(web).streams.outlines([job.id], 'app'))[0]!.lastNo;
      return { client, toEnd, share: read.mock.lastCall![0][0]!.from / lastNo };
    }

    it('does not read far ahead, and the client later gets every value', async () => {
      const { client, share, toEnd } = await stall();
      expect(share).toBeLessThan(0.6);
      client.response.resume();
      expect(valuesAfter((await toEnd(client)).events).join() === values.join()).toBe(true);
    });

    it('does not block app.close()', async () => {
      // These values fill the socket, but are too few for Nest to drop the client.
      await stall(600);
      await web.close();
    });
  });
});
