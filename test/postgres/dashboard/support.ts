import { once } from 'node:events';
import { type IncomingMessage, type OutgoingHttpHeaders, request } from 'node:http';
import { buffer } from 'node:stream/consumers';
import {
  type INestApplication,
  Module,
  type ModuleMetadata,
  type NestApplicationOptions,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { RatchetModule, type RatchetModuleOptions } from 'nestjs-ratchet';
import { type TestDatabase } from '../../support/database.js';
import { captureLogs } from '../../support/engine-node.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';

export const PAUSE = { kind: 'pause_lane', lane: 'mail' };

/** By node:http, since fetch keeps some headers to itself. With a body it is a POST. */
export async function ask(url: string, headers: OutgoingHttpHeaders = {}, body?: object | string) {
  const sent = request(url, {
    agent: false,
    method: body === undefined ? 'GET' : 'POST',
    headers: { ...(body !== undefined && { 'content-type': 'application/json' }), ...headers },
  }).end(typeof body === 'object' ? JSON.stringify(body) : body);
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  const bytes = await buffer(response);
  const text = bytes.toString();
  const json: unknown = response.headers['content-type']?.includes('json') ? JSON.parse(text) : undefined;
  return { status: response.statusCode, headers: response.headers, bytes, text, json };
}

interface Setup extends ModuleMetadata {
  readonly platform?: string;
  readonly ratchet?: Pick<RatchetModuleOptions, 'redact' | 'context' | 'worker' | 'keepLogs'>;
  readonly fastifyOptions?: object;
  readonly options?: NestApplicationOptions;
  readonly prepare?: (app: INestApplication) => unknown;
}

/** Listening apps without a worker, on one database for the file. Registers its own hooks. */
export class WebApps {
  database!: TestDatabase;
  logs: ReturnType<typeof captureLogs> = [];
  readonly #open: INestApplication[] = [];

  constructor() {
    beforeAll(async () => {
      this.database = await createMigratedDatabase();
    });
    beforeEach(() => {
      this.logs = captureLogs();
    });
    afterEach(async () => {
      for (const app of this.#open.splice(0)) await app.close();
    });
    afterAll(() => this.database.drop());
  }

  async listen({ platform, fastifyOptions, options, prepare, ratchet, imports = [], ...more }: Setup = {}) {
    @Module({
      ...more,
      imports: [
        RatchetModule.forRoot({ connection: this.database.url, worker: false, ...ratchet }),
        ...imports,
      ],
    })
    class App {}
    const adapter = platform === 'fastify' ? new FastifyAdapter(fastifyOptions) : new ExpressAdapter();
    const app = await NestFactory.create(App, adapter, { abortOnError: false, ...options });
    this.#open.push(app);
    await prepare?.(app);
    await app.listen(0, '127.0.0.1');
    return { app, url: await app.getUrl() };
  }
}
