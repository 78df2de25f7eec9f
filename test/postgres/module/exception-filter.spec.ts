import { type AddressInfo, type Server } from 'node:net';
import { describe, expect, it } from '@jest/globals';
import {
  type ArgumentsHost,
  Catch,
  Controller,
  type ExceptionFilter,
  Get,
  Inject,
  Module,
  Param,
  type Provider,
} from '@nestjs/common';
import { APP_FILTER, HttpAdapterHost, NestFactory } from '@nestjs/core';
import { ClientProxyFactory, MessagePattern, Transport } from '@nestjs/microservices';
import { defineJob, JobScheduler, RatchetExceptionFilter, RecurringScheduler } from 'nestjs-ratchet';
import { ratchetError } from 'nestjs-ratchet/store';
import { StoreError } from 'nestjs-ratchet/store';
import { firstValueFrom } from 'rxjs';
import { ask, WebApps } from '../dashboard/support.js';

const SECRET = 'ana@example.com';
const UNKNOWN_ID = '01a2d578-f2e5-7c04-8b15-b4815c0e5cd5';
const Export = defineJob<unknown>('export');

const CALLS = {
  'unknown job': (jobs) => jobs.redrive(UNKNOWN_ID),
  'invalid id': (jobs) => jobs.redrive(SECRET),
  'second retry': async (jobs) => jobs.redrive((await jobs.enqueue(Export, SECRET)).id),
  'held key': async (jobs) => {
    for (let call = 0; call < 2; call += 1) await jobs.enqueue(Export, SECRET, { businessKey: SECRET });
  },
  'time zone': (_, schedules) =>
    schedules.create({ id: 'daily', job: Export, payload: 1, expression: '@daily', timeZone: SECRET }),
  'large payload': (jobs) => jobs.enqueue(Export, SECRET.repeat(100_000)),
  'slow job': async (jobs) => (await jobs.enqueue(Export, SECRET)).result({ timeout: 1 }),
  outage: () => Promise.reject(new StoreError('unavailable', `connect ECONNREFUSED ${SECRET}`, undefined)),
  'NUL in payload': (jobs) => jobs.enqueue(Export, { [SECRET]: '\0' }),
  mistake: (jobs) => jobs.handle(UNKNOWN_ID).result({ timeout: SECRET as never }),
} satisfies Record<string, (jobs: JobScheduler, schedules: RecurringScheduler) => Promise<unknown>>;

@Controller()
class Calls {
  constructor(
    private readonly jobs: JobScheduler,
    private readonly schedules: RecurringScheduler,
  ) {}

  @Get(':name')
  async call(@Param('name') name: keyof typeof CALLS): Promise<void> {
    await CALLS[name](this.jobs, this.schedules);
  }
}

@Catch()
class Everything implements ExceptionFilter {
  constructor(@Inject(HttpAdapterHost) private readonly adapters: HttpAdapterHost) {}

  catch(_: unknown, host: ArgumentsHost): void {
    this.adapters.httpAdapter.reply(host.switchToHttp().getResponse(), {}, 418);
  }
}

const apps = new WebApps();

describe.each(['express', 'fastify'])('RatchetExceptionFilter on %s', (platform) => {
  const listen = (...others: Provider[]) =>
    apps.listen({
      platform,
      controllers: [Calls],
      providers: [...others, { provide: APP_FILTER, useClass: RatchetExceptionFilter }],
    });

  it.each([
    ['unknown job', 404, 'JOB_NOT_FOUND'],
    ['invalid id', 400, 'INVALID_JOB_ID'],
    ['second retry', 409, 'JOB_NOT_FAILED'],
    ['held key', 409, 'BUSINESS_KEY_HELD'],
    ['time zone', 400, 'RECURRING_BAD_TIME_ZONE'],
    ['NUL in payload', 400, 'PAYLOAD_NOT_JSON'],
    ['large payload', 413, 'PAYLOAD_TOO_LARGE'],
    ['slow job', 504, 'RESULT_TIMEOUT'],
    ['outage', 503, 'STORE_FAULT'],
  ])('answers "%s" with %i, shows no value, and logs the cause', async (name, statusCode, code) => {
    const { url } = await listen();
    const { status, json, text } = await ask(`${url}/${name}`);
    expect([status, json]).toEqual([statusCode, { statusCode, code, message: expect.any(String) }]);
    expect(text).not.toMatch(/ana@|export|[\da-f]{8}-/);
    expect(apps.logs.filter(({ line }) => line.includes(`status ${statusCode}`))).toMatchObject([
      { level: statusCode < 500 ? 'debug' : 'error', line: expect.stringContaining(code) },
    ]);
  });

  it("leaves a mistake of the app to Nest's own filter", async () => {
    const { url } = await listen();
    expect((await ask(`${url}/mistake`)).json).toEqual({ statusCode: 500, message: 'Internal server error' });
  });

  it('leaves such a mistake to a filter for everything that is listed before it', async () => {
    const { url } = await listen({ provide: APP_FILTER, useClass: Everything });
    expect((await ask(`${url}/mistake`)).status).toBe(418);
    expect((await ask(`${url}/unknown job`)).status).toBe(404);
  });
});

it('RatchetExceptionFilter sends the safe answer to the client of a microservice', async () => {
  @Controller()
  class Messages {
    @MessagePattern('retry')
    retry(): never {
      throw ratchetError('JOB_NOT_FOUND', UNKNOWN_ID);
    }
  }
  @Module({ controllers: [Messages], providers: [{ provide: APP_FILTER, useClass: RatchetExceptionFilter }] })
  class Service {}
  const host = '127.0.0.1';
  const service = await NestFactory.createMicroservice(Service, {
    transport: Transport.TCP,
    options: { host, port: 0 },
  });
  await service.listen();
  const { port } = service.unwrap<Server>().address() as AddressInfo;
  const client = ClientProxyFactory.create({ transport: Transport.TCP, options: { host, port } });
  try {
    await expect(firstValueFrom(client.send('retry', {}))).rejects.toEqual({
      statusCode: 404,
      code: 'JOB_NOT_FOUND',
      message: 'The job does not exist.',
    });
  } finally {
    await client.close();
    await service.close();
  }
});

it('RatchetExceptionFilter throws the safe answer in a GraphQL resolver', () => {
  const filter = new RatchetExceptionFilter(new HttpAdapterHost());
  const host = { getType: () => 'graphql' } as ArgumentsHost;
  expect(() => filter.catch(ratchetError('JOB_NOT_FOUND', UNKNOWN_ID), host)).toThrow(
    'The job does not exist.',
  );
});
