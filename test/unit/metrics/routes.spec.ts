import { type ServerResponse } from 'node:http';
import {
  All,
  Controller,
  Get,
  type INestApplication,
  type MiddlewareConsumer,
  Module,
  RequestMethod,
  type Type,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { RatchetMetricsModule } from 'nestjs-ratchet/metrics';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { captureLogs } from '../../support/engine-node.js';

@Controller()
class Pages {
  @Get(':slug')
  page(): string {
    return 'page';
  }

  @All('*')
  anything(): string {
    return 'anything';
  }
}

@Controller('Metrics')
class OwnMetrics {
  @Get()
  own(): string {
    return 'own';
  }
}

let app: INestApplication;
let logs: ReturnType<typeof captureLogs>;
afterEach(() => app.close());

interface SetUp {
  readonly controllers?: Type[];
  readonly configure?: (consumer: MiddlewareConsumer) => unknown;
  readonly prepare?: (app: INestApplication) => unknown;
}

/** Returns a function that gets the text at a path. */
async function serve(platform: string, { controllers = [Pages], configure, prepare }: SetUp = {}) {
  @Module({
    imports: [
      RatchetTestingModule.forRoot(),
      RatchetMetricsModule.forRoot({ prometheus: true }),
      RatchetDashboardModule.forRoot({ guard: ({ request }) => request.headers.host }),
    ],
    controllers,
  })
  class App {
    configure(consumer: MiddlewareConsumer): void {
      configure?.(consumer);
    }
  }
  logs = captureLogs();
  app = await NestFactory.create(App, platform === 'fastify' ? new FastifyAdapter() : new ExpressAdapter());
  prepare?.(app);
  await app.listen(0, '127.0.0.1');
  return async (path: string) => (await fetch(`${await app.getUrl()}${path}`)).text();
}

describe.each(['express', 'fastify'])('the metrics route on %s', (platform) => {
  it("is not shadowed by the app's parameter and wildcard routes, and neither is the dashboard", async () => {
    const get = await serve(platform);
    expect(await get('/metrics')).toContain('ratchet_crashes_total 0');
    expect(await get('/ratchet/')).toMatch(/<!doctype html>/i);
    expect(await get('/ratchet/api/unknown')).not.toBe('anything');
    expect([await get('/about'), await get('/metrics/more')]).toEqual(['page', 'anything']);
  });

  it("runs the app's middleware, but not its global guards", async () => {
    let isOpen = false;
    const login = (_: unknown, response: ServerResponse, next: () => void): unknown =>
      isOpen ? next() : response.end('log in');
    const get = await serve(platform, {
      configure: (consumer) => consumer.apply(login).forRoutes({ path: '*path', method: RequestMethod.GET }),
      prepare: (made) => made.useGlobalGuards({ canActivate: () => false }),
    });
    expect(await get('/metrics')).toBe('log in');
    isOpen = true;
    expect(await get('/metrics')).toContain('ratchet_crashes_total 0');
  });

  it('is not shadowed by a route that is excluded from the global prefix', async () => {
    const get = await serve(platform, {
      prepare: (made) => made.setGlobalPrefix('api', { exclude: [':slug'] }),
    });
    expect(await get('/metrics')).toContain('ratchet_crashes_total 0');
    expect(await get('/about')).toBe('page');
  });
});

it("on express, an app's own route for /metrics keeps answering, with a warning", async () => {
  const get = await serve('express', { controllers: [OwnMetrics, Pages] });
  expect(await get('/metrics')).toBe('own');
  expect(logs.filter(({ line }) => line.includes('own route for GET /metrics'))).toHaveLength(1);
});
