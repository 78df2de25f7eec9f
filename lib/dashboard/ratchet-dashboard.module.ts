/**
 * Mounts the dashboard on the app's HTTP server. The dashboard is deliberately not a controller. The app's middleware
 * runs first, so that the guard can read the session. Global guards, pipes, interceptors, filters and versioning do not
 * apply, because they are meant for the app's own API.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  type MiddlewareConsumer,
  Module,
  type ModuleMetadata,
  type NestModule,
  type Provider,
  type Type,
} from '@nestjs/common';
import { ApplicationConfig, HttpAdapterHost, ModuleRef, ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../errors/catalogue.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { plainPath } from '../support/input/values.js';
import { loggerOf } from '../support/logging/line-logger.js';
import {
  type DashboardGuard,
  type DashboardGuardFunction,
  type DashboardRequest,
  type Gate,
  createGate,
  takesNoArgument,
  withSenderCheck,
} from './guard.js';
import { loggerOfApp } from '../nest/instances/instance-directory.js';
import { InstanceRouter } from './instance-router.js';
import {
  stripSegments,
  type Call,
  copyBody,
  REMOVED_APP_HEADERS,
  isExactSpelling,
  MAX_BODY_BYTES,
  type Reply,
  reply,
  send,
} from './http.js';

/** Options of {@link RatchetDashboardModule}. */
export interface RatchetDashboardOptions<Request = DashboardRequest> {
  /**
   * The dashboard's path, after the app's global prefix. The dashboard handles every URL under this path.
   *
   * The path gets no API version, and a proxy may rewrite it. A request must spell the path and the prefix exactly.
   * For `/jobs`, the spellings `/Jobs` and `/%6Aobs` get a 404, because they might bypass a rule in your proxy.
   *
   * @defaultValue `'/ratchet'`
   */
  readonly path?: string | undefined;
  /**
   * Decides who may view the dashboard and who may run actions. For development without a guard, use the command
   * `npx nestjs-ratchet dashboard`.
   */
  readonly guard: DashboardGuardFunction<Request> | DashboardGuard<Request> | Type<DashboardGuard<Request>>;
}

/** Options of {@link RatchetDashboardModule.forRootAsync}. */
export interface RatchetDashboardAsyncOptions<Request = DashboardRequest> extends Pick<
  ModuleMetadata,
  'imports'
> {
  /** The providers to pass to `useFactory`. */
  readonly inject?: FactoryProvider['inject'];
  /** Returns the dashboard's options. */
  readonly useFactory: (
    ...injected: never[]
  ) => RatchetDashboardOptions<Request> | Promise<RatchetDashboardOptions<Request>>;
}

/** The part of Fastify's API that this file uses. It is declared here, because Fastify may not be installed. */
interface Fastify {
  all(
    url: string,
    options: {
      bodyLimit: number;
      onRequest(request: Pick<Call, 'raw'>, reply: unknown, done: () => void): void;
    },
    handler: (request: Call['request'] & Pick<Call, 'raw'>, reply: FastifyReply) => Promise<unknown>,
  ): void;
}

interface FastifyReply {
  readonly raw: ServerResponse;
  code(status: number): this;
  headers(headers: Reply['headers']): this;
  removeHeader(name: string): this;
  send(body: Buffer): this;
}

/**
 * Returns the reply to a request.
 * @param mountedAt - The part of the request's path that the router matched as the dashboard's path, spelled as in the
 * request.
 */
type Answer = (mountedAt: string | undefined, call: Call) => Reply | Promise<Reply>;

interface Settings {
  readonly path: string;
  readonly guard: RatchetDashboardOptions['guard'];
}

const SETTINGS = Symbol('RATCHET_DASHBOARD_SETTINGS');
const OWNER = 'RatchetDashboardModule';

/**
 * Mounts the dashboard on your app's HTTP server (Express or Fastify). In a process without an HTTP server, this module
 * does nothing.
 *
 * The JSON API accepts URLs of up to 8 kB, and bodies of up to 64 kB. A request that reads data may take 20 seconds, and
 * at most 64 such requests run at once.
 *
 * The API answers 400 to a number that JavaScript would round. For decimal fractions, that check needs Nest's option
 * `rawBody: true` if requests are compressed, or if Express runs without Nest's own HTTP server.
 *
 * @example
 * ```ts
 * RatchetDashboardModule.forRoot({ path: '/jobs', guard: basicAuthGuard({ ops: { password: process.env['OPS_PASSWORD'] } }) });
 * ```
 */
@Module({})
export class RatchetDashboardModule implements NestModule {
  /**
   * Registers the dashboard.
   *
   * @param options - If the guard is a class that injects providers, list their modules in `imports`.
   * @throws `INVALID_OPTION` at startup, if an option is invalid.
   * @throws `DASHBOARD_UNGUARDED` at startup, if there is no guard.
   */
  static forRoot<Request = DashboardRequest>(
    options: RatchetDashboardOptions<Request> & Pick<ModuleMetadata, 'imports'>,
  ): DynamicModule {
    const given: unknown = options;
    if (!isPlainObject(given)) readSettings(given ?? {});
    const { imports = [], ...rest } = options;
    return this.forRootAsync({ imports, useFactory: () => rest });
  }

  /** Registers the dashboard with options that a factory returns. The factory can inject providers. */
  static forRootAsync<Request = DashboardRequest>(
    options: RatchetDashboardAsyncOptions<Request>,
  ): DynamicModule {
    OptionSection.of(OWNER, options, (given) => {
      for (const key of ['imports', 'inject']) given.get(key, accept.when(Array.isArray, 'an array'));
      if (typeof given.peek('useFactory') !== 'function')
        given.wrong('useFactory', 'a function that returns { path, guard }');
    });
    const { imports = [], inject = [], useFactory } = options;
    const settings: Provider = {
      provide: SETTINGS,
      inject,
      useFactory: async (...injected: never[]) => readSettings(await useFactory(...injected)),
    };
    return { module: RatchetDashboardModule, imports, providers: [settings] };
  }

  constructor(
    @Inject(SETTINGS) private readonly settings: Settings,
    @Inject(ModuleRef) private readonly providers: ModuleRef,
    @Inject(HttpAdapterHost) private readonly host: HttpAdapterHost,
    @Inject(ApplicationConfig) private readonly config: ApplicationConfig,
    @Inject(ModulesContainer) modules: ModulesContainer,
  ) {
    // Nest orders middleware by its module's distance from the root module. The dashboard must run after all other
    // middleware, so that the guard can read the session.
    for (const module of modules.values()) {
      if (module.metatype === RatchetDashboardModule) module.distance = Number.MAX_SAFE_INTEGER;
    }
  }

  async configure(consumer: MiddlewareConsumer): Promise<void> {
    const { path } = this.settings;
    const isExcluded = this.config
      .getGlobalPrefixOptions()
      .exclude?.some(({ pathRegex }) => pathRegex.test(path));
    const fullPath = plainPath((isExcluded ? '' : this.config.getGlobalPrefix()) + path);
    const handler = new InstanceRouter(this.providers, await this.#gate(fullPath));
    const answer: Answer = (mountedAt, call) =>
      isExactSpelling(mountedAt, fullPath)
        ? handler.answer(call)
        : reply(
            404,
            'text/plain',
            'This page does not exist. Check the letter case and the encoding of the URL.',
          );
    const { httpAdapter } = this.host;
    if (httpAdapter.getType() === 'fastify')
      mountOnFastify(httpAdapter.getInstance<Fastify>(), fullPath, answer);
    else {
      consumer.apply(expressMiddleware(answer)).forRoutes(path);
      // Only a listener of the server sees a request before the app's body parser does.
      (httpAdapter.getHttpServer() as Partial<Server> | undefined)?.prependListener?.(
        'request',
        (raw: IncomingMessage) => {
          if (raw.url?.includes(`${path}/`)) copyBody(raw);
        },
      );
    }
    loggerOf('RatchetDashboard').log(`The dashboard is at ${fullPath}.`);
  }

  async #gate(fullPath: string): Promise<Gate> {
    const { guard } = this.settings;
    const made = isClass(guard) ? await this.#instanceOf(guard) : guard;
    // Validate the guard again, because `authorize` may be a field that exists only on the instance.
    readSettings({ guard: made });
    const logger = loggerOfApp(this.providers, 'RatchetDashboard');
    const warn = (problem: string): void =>
      void logger.warn('DASHBOARD_GUARD_BLIND', { path: fullPath, problem });
    const ask: DashboardGuardFunction =
      typeof made === 'function' ? made : (context) => made.authorize(context);
    const source = typeof made === 'function' ? made.toString() : made.authorize.toString();
    const isBlind = takesNoArgument(made);
    if (isBlind) warn('takes no argument');
    return createGate(isBlind ? ask : withSenderCheck(ask, source, () => warn('ignores the request')));
  }

  /** Returns the app's instance of the guard class. Creates an instance if no module provides the class. */
  async #instanceOf(guard: Type<DashboardGuard>): Promise<DashboardGuard> {
    try {
      return this.providers.get<DashboardGuard>(guard, { strict: false });
    } catch {
      return this.providers.create(guard);
    }
  }
}

/** On Express, the dashboard is middleware, so that it runs before any catch-all route of the app. */
function expressMiddleware(answer: Answer) {
  return async (raw: IncomingMessage & { baseUrl?: string }, response: ServerResponse): Promise<void> => {
    send(response, await answer(raw.baseUrl, { url: raw.url ?? '', raw, request: raw }));
  };
}

/**
 * On Fastify, the dashboard is a pair of routes. Middleware would run before the hooks of plugins, and would not
 * receive Fastify's request object.
 */
function mountOnFastify(fastify: Fastify, path: string, answer: Answer): void {
  const segments = path.split('/').length - 1;
  const onRequest = ({ raw }: Pick<Call, 'raw'>, _reply: unknown, done: () => void): void => {
    copyBody(raw);
    done();
  };
  for (const route of [path, `${path}/*`]) {
    fastify.all(route, { bodyLimit: MAX_BODY_BYTES, onRequest }, async (request, response) => {
      const { raw } = request;
      const url = stripSegments(raw.url, segments);
      const mountedAt = raw.url?.slice(0, raw.url.length - url.length);
      const { status, headers, body } = await answer(mountedAt, { url, raw, request });
      for (const name of REMOVED_APP_HEADERS) response.removeHeader(name).raw.removeHeader(name);
      return response.code(status).headers(headers).send(body);
    });
  }
}

function readSettings(options: unknown): Settings {
  const { path, guard } = OptionSection.of(OWNER, options, (given) => {
    const isPath = (text: string): boolean => /^(\/(?!\.)[\w.~-]+)+$/.test(plainPath(text));
    const path = given.text(
      'path',
      isPath,
      "a path such as '/admin/jobs' (letters, digits and the characters -_.~)",
    );
    const guard = given.peek('guard');
    if (guard !== undefined && typeof (isPlainObject(guard) ? guard['authorize'] : guard) !== 'function') {
      given.refuse(
        'guard',
        "must be a function that returns the user's name, or a class with an authorize() method that does. " +
          'A Nest guard with canActivate() does not work, because it returns no name.',
      );
    }
    return { path: plainPath(path ?? 'ratchet'), guard: guard as Settings['guard'] | undefined };
  });
  // No check of a request can replace the guard, because a proxy on the same machine makes every request look local.
  if (!guard) throw ratchetError('DASHBOARD_UNGUARDED');
  return { path, guard };
}

function isClass(guard: unknown): guard is Type<DashboardGuard> {
  return (
    typeof guard === 'function' && Object.getOwnPropertyDescriptor(guard, 'prototype')?.writable === false
  );
}
