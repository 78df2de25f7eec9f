import {
  All,
  Controller,
  type INestApplication,
  type MiddlewareConsumer,
  Module,
  VERSION_NEUTRAL,
  VersioningType,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import helmet from 'helmet';
import { RatchetBuckets } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { map } from 'rxjs';
import { ask, PAUSE, WebApps } from './support.js';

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

const apps = new WebApps();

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

  it('works below a prefix, beside versions, helmet, CORS, an interceptor, a session and a route for everything', async () => {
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
    expect(apps.logs.map(({ line }) => line).join()).toContain('the dashboard is at /api/admin/jobs');
  });

  it('refuses what another site makes a browser send, although the app allows every origin', async () => {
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
    'reads and bounds bodies with %j',
    async (options) => {
      const { url } = await apps.listen({ platform, options, imports: [RatchetDashboardModule.forRoot()] });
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

  it.each<[string, (app: INestApplication) => unknown]>([
    ['/ratchet', (app) => app.setGlobalPrefix('api', { exclude: ['ratchet'] })],
    ['/shop/api/ratchet', (app) => app.setGlobalPrefix('/:tenant/api/')],
  ])('follows the prefix to %s', async (path, prepare) => {
    const { url } = await apps.listen({ platform, prepare, imports: [RatchetDashboardModule.forRoot()] });
    expect((await ask(`${url}${path}/api/session`)).status).toBe(200);
  });
});

describe('the module', () => {
  it('does nothing in a process without HTTP', async () => {
    await (
      await NestFactory.createApplicationContext(RatchetDashboardModule.forRoot(), { abortOnError: false })
    ).close();
    expect(apps.logs.filter(({ line }) => line.includes('dashboard is at'))).toEqual([]);
  });

  it('boots with the test kit, and says what that cannot show', async () => {
    @Module({ imports: [RatchetTestingModule.forRoot(), RatchetDashboardModule.forRoot()] })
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

  it('names the engine that is missing', async () => {
    const app = await NestFactory.create(RatchetDashboardModule.forRoot(), { abortOnError: false });
    await expect(app.init()).rejects.toMatchObject({ code: 'DASHBOARD_WITHOUT_ENGINE' });
  });

  it.each([
    [{ gaurd: () => 'ops' }, /RatchetDashboardModule: gaurd: .*guard/],
    [{ path: '/jobs/*' }, /path: .*letters/],
    [{ path: '/' }, /path: /],
    [{ guard: null }, /guard: give a function/],
    [
      {
        guard: class {
          canActivate = () => true;
        },
      },
      /authorize\(\)/,
    ],
  ])('refuses the options %p', async (options, message) => {
    await expect(
      apps.listen({ imports: [RatchetDashboardModule.forRoot(options as never)] }),
    ).rejects.toThrow(message);
  });
});
