/**
 * Mounts the dashboard in an app. It is no controller: the app's middleware runs before it, so that the guard finds the session,
 * but global guards, pipes, interceptors, filters and versions, which are made for the app's own API, do not apply.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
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
import { DashboardUnguardedError } from '../errors/subpath-errors.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { plainPath } from '../support/input/values.js';
import { loggerOf } from '../support/logging/line-logger.js';
import {
  type DashboardGuard,
  type DashboardGuardFunction,
  type DashboardRequest,
  type Gate,
  gateOf,
  takesNoArgument,
  thisMachineOnly,
} from './guard.js';
import { DashboardHandler } from './handler.js';
import {
  below,
  type Call,
  FOREIGN_HEADERS,
  isExactSpelling,
  MAX_BODY_BYTES,
  type Reply,
  reply,
  send,
} from './http.js';

/** Options of {@link RatchetDashboardModule}. */
export interface RatchetDashboardOptions<Request = DashboardRequest> {
  /** Where the page is, below the app's global prefix. Everything below it is the dashboard's. @defaultValue `'/ratchet'` */
  readonly path?: string | undefined;
  /** Says who may read and who may act. Required in production. @defaultValue only requests from this machine are answered */
  readonly guard?:
    DashboardGuardFunction<Request> | DashboardGuard<Request> | Type<DashboardGuard<Request>> | undefined;
}

/** What {@link RatchetDashboardModule.forRootAsync} takes. */
export interface RatchetDashboardAsyncOptions<Request = DashboardRequest> extends Pick<
  ModuleMetadata,
  'imports'
> {
  readonly inject?: FactoryProvider['inject'];
  readonly useFactory: (
    ...injected: never[]
  ) => RatchetDashboardOptions<Request> | Promise<RatchetDashboardOptions<Request>>;
}

/** What is used of fastify, which need not be installed. */
interface Fastify {
  all(
    url: string,
    options: { bodyLimit: number },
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

/** @param mountedAt - the part of the request's path that the router took for the dashboard's path, as the request spells it. */
type Answer = (mountedAt: string | undefined, call: Call) => Reply | Promise<Reply>;

interface Settings {
  readonly path: string;
  readonly guard: RatchetDashboardOptions['guard'];
}

const SETTINGS = Symbol('RATCHET_DASHBOARD_SETTINGS');
const OWNER = 'RatchetDashboardModule';

/**
 * The dashboard on the app's own server, express or fastify. In a process without an HTTP server it does nothing.
 *
 * @example
 * ```ts
 * RatchetDashboardModule.forRoot({ path: '/jobs', guard: basicAuthGuard({ ops: { password: process.env['OPS_PASSWORD'] } }) });
 * ```
 */
@Module({})
export class RatchetDashboardModule implements NestModule {
  /**
   * @param options - `imports` has the modules whose providers a guard class injects.
   * @throws InvalidOptionError, DashboardUnguardedError at boot.
   */
  static forRoot<Request = DashboardRequest>(
    options: RatchetDashboardOptions<Request> & Pick<ModuleMetadata, 'imports'> = {},
  ): DynamicModule {
    const given: unknown = options;
    if (!isPlainObject(given)) readSettings(given);
    const { imports = [], ...rest } = options;
    return this.forRootAsync({ imports, useFactory: () => rest });
  }

  /** The same with options that a factory makes. */
  static forRootAsync<Request = DashboardRequest>(
    options: RatchetDashboardAsyncOptions<Request>,
  ): DynamicModule {
    OptionSection.of(OWNER, options, (given) => {
      for (const key of ['imports', 'inject']) given.get(key, accept.when(Array.isArray, 'a list'));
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
    // Nest orders middleware by the distance of its module from the root. This one has to be the last.
    for (const module of modules.values()) {
      if (module.metatype === RatchetDashboardModule) module.distance = Number.MAX_SAFE_INTEGER;
    }
  }

  async configure(consumer: MiddlewareConsumer): Promise<void> {
    const { path, guard } = this.settings;
    const isExcluded = this.config
      .getGlobalPrefixOptions()
      .exclude?.some(({ pathRegex }) => pathRegex.test(path));
    const fullPath = plainPath((isExcluded ? '' : this.config.getGlobalPrefix()) + path);
    const handler = new DashboardHandler(this.providers, await this.#gate(fullPath));
    const answer: Answer = (mountedAt, call) =>
      isExactSpelling(mountedAt, fullPath)
        ? handler.answer(call)
        : reply(
            404,
            'text/plain',
            'There is no such page. Check the letter case and the encoding of the address.',
          );
    const { httpAdapter } = this.host;
    if (httpAdapter.getType() === 'fastify')
      mountOnFastify(httpAdapter.getInstance<Fastify>(), fullPath, answer);
    else consumer.apply(expressMiddleware(answer)).forRoutes(path);
    loggerOf('RatchetDashboard').log(
      `the dashboard is at ${fullPath}${guard ? '' : ', for localhost only: it has no guard'}`,
    );
  }

  async #gate(fullPath: string): Promise<Gate> {
    const { guard } = this.settings;
    if (!guard) return thisMachineOnly;
    const made = isClass(guard) ? await this.#instanceOf(guard) : guard;
    // `authorize` may be a field, which only the instance has.
    readSettings({ guard: made });
    if (takesNoArgument(made)) {
      loggerOf('RatchetDashboard').warn(
        `The guard of the dashboard at ${fullPath} takes no argument, so it cannot see who sent a request. ` +
          'Anybody who gets around your proxy or middleware can read and change jobs. Let the guard read what your login has set: ' +
          'guard: ({ request }) => (request.user ?? request.raw?.user)?.email',
      );
    }
    return gateOf(typeof made === 'function' ? made : (context) => made.authorize(context));
  }

  /** The app's own, if one of its modules provides the class. */
  async #instanceOf(guard: Type<DashboardGuard>): Promise<DashboardGuard> {
    try {
      return this.providers.get<DashboardGuard>(guard, { strict: false });
    } catch {
      return this.providers.create(guard);
    }
  }
}

/** As middleware it comes before the routes, among which may be one that catches everything. */
function expressMiddleware(answer: Answer) {
  return async (raw: IncomingMessage & { baseUrl?: string }, response: ServerResponse): Promise<void> => {
    send(response, await answer(raw.baseUrl, { url: raw.url ?? '', raw, request: raw }));
  };
}

/** As routes, since middleware would run before the hooks of plugins, and never see fastify's request. */
function mountOnFastify(fastify: Fastify, path: string, answer: Answer): void {
  const segments = path.split('/').length - 1;
  for (const route of [path, `${path}/*`]) {
    fastify.all(route, { bodyLimit: MAX_BODY_BYTES }, async (request, response) => {
      const { raw } = request;
      const url = below(raw.url, segments);
      const mountedAt = raw.url?.slice(0, raw.url.length - url.length);
      const { status, headers, body } = await answer(mountedAt, { url, raw, request });
      for (const name of FOREIGN_HEADERS) response.removeHeader(name).raw.removeHeader(name);
      return response.code(status).headers(headers).send(body);
    });
  }
}

function readSettings(options: unknown): Settings {
  const settings = OptionSection.of(OWNER, options, (given) => {
    const isPath = (text: string): boolean => /^(\/(?!\.)[\w.~-]+)+$/.test(plainPath(text));
    const path = given.text('path', isPath, "a path of letters, digits and - _ . ~ such as '/admin/jobs'");
    const guard = given.peek('guard');
    if (guard !== undefined && typeof (isPlainObject(guard) ? guard['authorize'] : guard) !== 'function') {
      given.refuse(
        'guard',
        "give a function, or a class with a method authorize(), that returns the person's name; Nest's canActivate() names nobody",
      );
    }
    return { path: plainPath(path ?? 'ratchet'), guard: guard as Settings['guard'] };
  });
  const environment = process.env['NODE_ENV'] ?? '';
  if (!settings.guard && /prod|prd|live/i.test(environment)) throw new DashboardUnguardedError(environment);
  return settings;
}

function isClass(guard: unknown): guard is Type<DashboardGuard> {
  return (
    typeof guard === 'function' && Object.getOwnPropertyDescriptor(guard, 'prototype')?.writable === false
  );
}
