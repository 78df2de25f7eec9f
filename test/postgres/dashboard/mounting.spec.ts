import { type IncomingMessage } from 'node:http';
import {
  All,
  Controller,
  type INestApplication,
  Injectable,
  type MiddlewareConsumer,
  Module,
  VERSION_NEUTRAL,
  VersioningType,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import helmet from 'helmet';
import { RatchetBuckets } from 'nestjs-ratchet';
import { type DashboardGuardContext, RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { map } from 'rxjs';
import { ask, PAUSE, WebApps } from './support.js';
import { until } from '../../support/until.js';

interface WithSession {
  user?: string;
  raw?: WithSession;
}

@Module({})
class SessionModule {
  configure(consumer: MiddlewareConsumer): void {
    const signIn = (request: WithSession, _: unknown, next: () => void): void => {
      request.user = 'ops';
      next();
    };
    consumer.apply(signIn).forRoutes('{*all}');
  }
}

@Module({ imports: [SessionModule] })
class AuthModule {}

@Controller({ version: VERSION_NEUTRAL })
class EverythingElse {
  @All('*')
  answer(): string {
    return 'the app';
  }
}

// The guard of docs/dashboard.md.
interface SignedIn {
  user?: { email: string; roles: string[] }; // set by your login
  raw?: SignedIn; // on fastify, Nest middleware writes to request.raw
}

@Injectable()
class StaffGuard {
  authorize({ request, access }: DashboardGuardContext<SignedIn>) {
    const user = request.user ?? request.raw?.user;
    return user?.roles.includes(access === 'act' ? 'admin' : 'staff') && user.email;
  }
}

const apps = new WebApps();
const localGuard = () => 'developer';

describe.each(['express', 'fastify'])('the dashboard on %s', (platform) => {
  const inFullApp = () =>
    apps.listen({
      platform,
      imports: [
        RatchetDashboardModule.forRoot<WithSession>({
          path: ' admin/jobs/',
          guard: ({ request }) => (request.raw ?? request).user,
        }),
        AuthModule,
      ],
      controllers: [EverythingElse],
      prepare: (app) => {
        app.setGlobalPrefix('api').enableVersioning({ type: VersioningType.URI, defaultVersion: '1' });
        app.use(helmet()).enableCors({ origin: true, credentials: true });
        app.useGlobalInterceptors({
          intercept: (_, next) => next.handle().pipe(map((data: unknown) => ({ data }))),
        });
      },
    });

  it('works with a global prefix, versioning, helmet, CORS, an interceptor, a session and a wildcard route', async () => {
    const { app, url } = await inFullApp();
    const base = `${url}/api/admin/jobs`;
    for (const end of ['', '/', '?from=chat']) {
      const page = await ask(base + end);
      expect(page.text).toContain('<title>Ratchet</title>');
      expect(page.headers['content-security-policy']).toMatch(
        /^default-src 'none';.*script-src 'sha256-[^ ]+';/,
      );
      expect(page.headers['content-security-policy']).not.toContain('unsafe');
    }
    expect((await ask(`${base}/api/session`)).json).toEqual({ actor: 'ops', mayAct: true });
    const acted = await ask(`${base}/api/actions`, { origin: url }, PAUSE);
    expect(acted.json).toMatchObject({ changed: 1 });
    expect(acted.headers).not.toHaveProperty('access-control-allow-origin');
    expect(await app.get(RatchetBuckets).resumeLane('mail')).toBe(true);
    expect((await ask(`${base}-of-the-app`)).json).toEqual({ data: 'the app' });
    expect(apps.logs.map(({ line }) => line).join()).toContain('The dashboard is at /api/admin/jobs');
  });

  it('rejects cross-site requests even if the app allows every origin', async () => {
    const { app, url } = await inFullApp();
    const actions = `${url}/api/admin/jobs/api/actions`;
    for (const headers of [
      { 'sec-fetch-site': 'cross-site' },
      { 'sec-fetch-site': 'same-site' },
      { origin: 'null' },
      { origin: 'http://other.test', 'x-forwarded-host': 'other.test' },
    ]) {
      expect((await ask(actions, headers, PAUSE)).status).toBe(403);
      expect((await ask(actions, headers)).status).toBe(403);
    }
    expect((await ask(actions, { 'content-type': 'text/plain' }, PAUSE)).status).toBe(415);
    expect(
      (
        await ask(
          actions,
          { 'content-type': 'application/x-www-form-urlencoded' },
          'kind=pause_lane&lane=mail',
        )
      ).status,
    ).toBe(415);
    expect(await app.get(RatchetBuckets).resumeLane('mail')).toBe(false);
  });

  it.each([{}, { bodyParser: false }, { rawBody: true }])(
    'parses request bodies and limits their size with the app options %j',
    async (options) => {
      const { url } = await apps.listen({
        platform,
        options,
        imports: [RatchetDashboardModule.forRoot({ guard: localGuard })],
      });
      const preview = `${url}/ratchet/api/preview`;
      const large = { ...PAUSE, lane: 'x'.repeat(70_000) };
      expect((await ask(preview, {}, PAUSE)).text).toContain('Would pause');
      expect((await ask(preview, {}, '{"kind":')).status).toBe(400);
      expect((await ask(preview, {}, '')).status).toBe(400);
      expect((await ask(preview, {}, '['.repeat(30_000) + ']'.repeat(30_000))).status).toBe(400);
      expect((await ask(preview, {}, large)).status).toBe(413);
      expect((await ask(preview, { 'transfer-encoding': 'chunked' }, large)).status).toBe(413);
    },
  );

  it.each([{}, { bodyParser: false }, { rawBody: true }])(
    'rejects a number that would lose precision, with the app options %j',
    async (options) => {
      const { url } = await apps.listen({
        platform,
        options,
        imports: [RatchetDashboardModule.forRoot({ guard: localGuard })],
      });
      const send = async (field: string) =>
        (await ask(`${url}/ratchet/api/preview`, {}, `{"kind":"signal","signal":"paid",${field}}`)).status;
      expect(await send('"payload":{"id":9007199254740991,"price":0.1}')).toBe(200);
      expect(await send('"payload":{"id":1234567890123456789}')).toBe(400);
      expect(await send('"payload":"[1234567890123456789]"')).toBe(400);
      expect(await send('"payload":1e999')).toBe(400);
      expect(await send('"key":9007199254740993')).toBe(400);
      expect(await send('"payload":0.12345678901234567891')).toBe(400);
      expect(await send('"payload":1.00000000000000000001')).toBe(400);
      expect(await send('"payload":0.30000000000000004')).toBe(200);
    },
  );

  it('gets the whole body behind middleware that waits before the body parser', async () => {
    const prepare = (app: INestApplication) =>
      app.use((request: { complete: boolean }, _response: unknown, next: () => void) => {
        void until(() => request.complete).then(() => setImmediate(next));
      });
    const { url } = await apps.listen({
      platform,
      prepare,
      imports: [RatchetDashboardModule.forRoot({ guard: localGuard })],
    });
    expect((await ask(`${url}/ratchet/api/preview`, {}, '{"kind":"signal","signal":"paid"}')).status).toBe(
      200,
    );
  });

  it.each<[string, (app: INestApplication) => unknown]>([
    ['/ratchet', (app) => app.setGlobalPrefix('api', { exclude: ['ratchet'] })],
    ['/shop/api/ratchet', (app) => app.setGlobalPrefix('/:tenant/api/')],
  ])('is served at %s according to the global prefix', async (path, prepare) => {
    const { url } = await apps.listen({
      platform,
      prepare,
      imports: [RatchetDashboardModule.forRoot({ guard: localGuard })],
    });
    expect((await ask(`${url}${path}/api/session`)).status).toBe(200);
  });

  it('returns 404 for other spellings of its path or prefix, which could bypass a proxy rule', async () => {
    const { app, url } = await apps.listen({
      platform,
      fastifyOptions: { routerOptions: { caseSensitive: false, ignoreDuplicateSlashes: true } },
      prepare: (app) => app.setGlobalPrefix(':tenant/v1'),
      imports: [RatchetDashboardModule.forRoot({ path: 'Admin/jobs', guard: localGuard })],
    });
    for (const path of [
      'v1/Admin/Jobs',
      'v1/admin/jobs',
      'V1/Admin/jobs',
      'v1/Admin/%6Aobs',
      '%761/Admin/jobs',
      'v1/Admin//jobs',
    ]) {
      const base = `${url}/shop/${path}`;
      const answers = [
        await ask(base),
        await ask(`${base}/api/jobs`),
        await ask(`${base}/api/actions`, {}, PAUSE),
      ];
      expect([path, ...answers.map(({ status }) => status)]).toEqual([path, 404, 404, 404]);
    }
    expect(await app.get(RatchetBuckets).resumeLane('mail')).toBe(false);
    for (const end of ['', '/', '?Next=%2F', '/api/session/', '/api/jobs?name=A%3Ab']) {
      expect([end, (await ask(`${url}/Caf%C3%A9/v1/Admin/jobs${end}`)).status]).toEqual([end, 200]);
    }
  });

  it('works when the app rewrites the address before routing', async () => {
    const rewriteUrl = ({ url = '' }: { url?: string | undefined }) => url.replace('/Ops', '/ratchet');
    const { url } = await apps.listen({
      platform,
      fastifyOptions: { rewriteUrl },
      prepare: (app) =>
        app.use((request: { url: string }, _: unknown, next: () => void) => {
          request.url = rewriteUrl(request);
          next();
        }),
      imports: [RatchetDashboardModule.forRoot({ guard: localGuard })],
    });
    expect((await ask(`${url}/Ops/api/session`)).status).toBe(200);
  });

  it.each([
    [['jobs', 'jobs/*rest'], 200],
    [['jobs'], platform === 'fastify' ? 403 : 200],
    [['elsewhere'], 403],
  ])(
    'admits only logged-in users with the documented guard and a login middleware on the routes %j',
    async (routes, status) => {
      @Module({})
      class LoginModule {
        configure(consumer: MiddlewareConsumer): void {
          const logIn = (request: SignedIn & IncomingMessage, _: unknown, next: () => void): void => {
            if (request.headers.cookie === 'session=ann') request.user = { email: 'ann', roles: ['staff'] };
            next();
          };
          consumer.apply(logIn).forRoutes(...routes);
        }
      }
      const { url } = await apps.listen({
        platform,
        imports: [LoginModule, RatchetDashboardModule.forRoot({ path: '/jobs', guard: StaffGuard })],
      });
      const cookie = 'session=ann';
      expect((await ask(`${url}/jobs/api/jobs`, { cookie })).status).toBe(status);
      expect((await ask(`${url}/jobs/api/actions`, { cookie }, PAUSE)).status).toBe(403);
      expect((await ask(`${url}/jobs/api/jobs`)).status).toBe(403);
      expect((await ask(`${url}/jobs`)).status).toBe(403);
    },
  );
});

describe('RatchetDashboardModule', () => {
  it('does nothing in a process without HTTP', async () => {
    await (
      await NestFactory.createApplicationContext(RatchetDashboardModule.forRoot({ guard: localGuard }), {
        abortOnError: false,
      })
    ).close();
    expect(apps.logs.filter(({ line }) => line.includes('dashboard is at'))).toEqual([]);
  });

  it('boots with RatchetTestingModule, and returns 503 for data that needs a database', async () => {
    @Module({
      imports: [RatchetTestingModule.forRoot(), RatchetDashboardModule.forRoot({ guard: localGuard })],
    })
    class App {}
    const app = await NestFactory.create(App, { abortOnError: false });
    await app.listen(0, '127.0.0.1');
    const api = `${await app.getUrl()}/ratchet/api`;
    const answers = await Promise.all([ask(`${api}/jobs`), ask(`${api}/lanes`)]).finally(() => app.close());
    expect(answers).toMatchObject([
      { status: 200 },
      { status: 503, text: expect.stringContaining('BucketStore') },
    ]);
  });

  it('fails the boot when RatchetModule is not imported', async () => {
    const app = await NestFactory.create(RatchetDashboardModule.forRoot({ guard: localGuard }), {
      abortOnError: false,
    });
    await expect(app.init()).rejects.toMatchObject({ code: 'DASHBOARD_WITHOUT_ENGINE' });
  });

  it.each([
    [{ gaurd: () => 'ops' }, /RatchetDashboardModule: gaurd is not a known option\. Did you mean guard/],
    [{ path: '/jobs/*' }, /path must be .*letters/],
    [{ path: '/' }, /path must be /],
    [{ guard: null }, /guard must be a function/],
    [
      {
        guard: class {
          canActivate = () => true;
        },
      },
      /authorize\(\)/,
    ],
  ])('rejects the options %p', async (options, message) => {
    await expect(
      apps.listen({ imports: [RatchetDashboardModule.forRoot(options as never)] }),
    ).rejects.toThrow(message);
  });
});
