import { AsyncLocalStorage } from 'node:async_hooks';
import { jest } from '@jest/globals';
import {
  type DynamicModule,
  Injectable,
  type MiddlewareConsumer,
  Module,
  UnauthorizedException,
} from '@nestjs/common';
import {
  basicAuthGuard,
  type DashboardGuard,
  type DashboardGuardFunction,
  RatchetDashboardModule,
} from 'nestjs-ratchet/dashboard';
import { ask, PAUSE, WebApps } from './support.js';

const apps = new WebApps();

async function guardedBy(guard: DashboardGuardFunction): Promise<string> {
  return `${(await apps.listen({ imports: [RatchetDashboardModule.forRoot({ guard })] })).url}/ratchet`;
}

afterEach(() => {
  jest.restoreAllMocks();
});

describe('the guard of the dashboard', () => {
  it('requires Basic auth, rejects actions of read-only users, and logs who acted', async () => {
    const url = await guardedBy(
      basicAuthGuard({ ops: { password: 'ä:b\n' }, support: { password: 'c', readOnly: true } }),
    );
    const as = (login: string) => ({ authorization: `Basic ${Buffer.from(login).toString('base64')}` });
    for (const headers of [{}, as('ops:c'), as('ops:'), as('constructor:'), as('ops')]) {
      expect(await ask(url, headers)).toMatchObject({
        status: 401,
        headers: { 'www-authenticate': expect.stringMatching(/^Basic /) },
      });
    }
    expect((await ask(`${url}/api/session`, as('support:c'))).json).toEqual({
      actor: 'support',
      mayAct: false,
    });
    expect((await ask(`${url}/api/actions`, as('support:c'), PAUSE)).status).toBe(403);
    expect((await ask(`${url}/api/actions`, as('ops:ä:b'), PAUSE)).json).toMatchObject({ changed: 1 });
    expect((await ask(`${url}/api/actions`, as('support:c'))).json).toMatchObject([
      { actor: 'ops', via: 'dashboard' },
    ]);
  });

  it('rejects a user without a password, and shows no password in the error', () => {
    expect(() => basicAuthGuard({ ops: { password: undefined } })).toThrow(/ops.password is missing/);
    expect(() => basicAuthGuard({})).toThrow(/at least one/);
    expect(() => basicAuthGuard({ ops: 'hunter2' } as never)).toThrow(/^(?!.*hunter2).*\{ password/);
  });

  it.each([
    'undefined',
    ' undefined\n',
    'null',
    '[object Promise]',
    '${OPS_PASSWORD}',
    '$(OPS_PASSWORD)',
    '$OPS_PASSWORD',
    '$PASSWORD',
    '$K7_Q2ZP9',
    '$ops_password',
    '"$SECRET"',
    '$env:SECRET',
    '${SECRET:-}',
    '${{ secrets.OPS }}',
    '%SECRET%',
    '{{ .Values.password }}',
    '""',
  ])('rejects the password %j, which is what a missing value turns into', (password) => {
    expect(() => basicAuthGuard({ ops: { password } })).toThrow(
      /ops.password is a placeholder.*environment variable/,
    );
    expect(() => basicAuthGuard({ ops: { password: `x7${password}` } })).not.toThrow();
  });

  it('accepts a password that starts with "$", but is not the name of a variable', () => {
    expect(() => basicAuthGuard({ ops: { password: '$2b$10$abc' } })).not.toThrow();
  });

  it.each(['undefined', 'null', 'undefined undefined'])(
    'rejects the user name %j, which a template string produces for a missing user',
    async (name) => {
      expect((await ask(await guardedBy(() => name))).status).toBe(403);
    },
  );

  it('warns at boot only about guards that take no argument', async () => {
    class Blind {
      authorize(): string {
        return 'admin';
      }
    }
    const guards = {
      arrow: () => 'admin',
      class: Blind,
      object: new Blind(),
      basic: basicAuthGuard({ ops: { password: 'x' } }),
      wrapped: (...given: unknown[]) => given.length > 0 && 'admin',
    };
    await apps.listen({
      imports: Object.entries(guards).map(([path, guard]) => RatchetDashboardModule.forRoot({ path, guard })),
    });
    const warned = apps.logs.flatMap(({ line }) => /at \/(\w+) takes no argument/.exec(line)?.[1] ?? []);
    expect(warned.sort()).toEqual(['arrow', 'class', 'object']);
  });

  it('warns once about a guard that allows actions without regard to the sender', async () => {
    const user = new AsyncLocalStorage<string>();
    @Module({})
    class Login {
      configure(consumer: MiddlewareConsumer): void {
        consumer
          .apply((_: unknown, __: unknown, next: () => void) => user.run('ann', next))
          .forRoutes('*all');
      }
    }
    const guards: Record<string, DashboardGuardFunction> = {
      blind: ({ reveal }) => !reveal && 'admin',
      reading: ({ request }) => request.headers.host && 'admin',
      stored: ({ reveal }) => !reveal && user.getStore(),
    };
    const dashboards = Object.entries(guards).map(([path, guard]) =>
      RatchetDashboardModule.forRoot({ path, guard }),
    );
    const { url } = await apps.listen({ imports: [Login, ...dashboards] });
    for (const path of [...Object.keys(guards), 'blind'])
      expect((await ask(`${url}/${path}/api/session`)).json).toMatchObject({ mayAct: true });
    const warned = apps.logs.flatMap(({ line }) => /at \/(\w+) ignores the request/.exec(line)?.[1] ?? []);
    expect(warned).toEqual(['blind']);
  });

  it('denies access unless the guard returns a name, and logs each kind of mistake once', async () => {
    let verdict: () => unknown;
    const url = await guardedBy(() => verdict() as string);
    for (verdict of [
      ...[false, undefined, null, '', true, {}].map((value) => () => value),
      () => Promise.reject(new UnauthorizedException()),
      () => {
        throw new TypeError('hunter2');
      },
    ]) {
      const answers = [
        await ask(url),
        await ask(`${url}/api/jobs`),
        await ask(`${url}/api/actions`, {}, PAUSE),
      ];
      expect(answers.map(({ status }) => status)).toEqual([403, 403, 403]);
    }
    expect(apps.logs.flatMap(({ line }) => /The dashboard guard (.*?),/.exec(line)?.[1] ?? [])).toEqual([
      'returned true',
      'returned a value of type object that is not a name',
      'threw TypeError',
    ]);
    expect(JSON.stringify(apps.logs)).not.toContain('hunter2');
  });

  it('injects providers, as a class or through a factory', async () => {
    class Staff {
      readonly onCall = 'night shift';
    }
    @Module({ providers: [Staff], exports: [Staff] })
    class StaffModule {}
    @Injectable()
    class StaffGuard implements DashboardGuard {
      constructor(private readonly staff: Staff) {}
      authorize(): string {
        return this.staff.onCall;
      }
    }
    const { url } = await apps.listen({
      imports: [
        RatchetDashboardModule.forRoot({ path: 'a', guard: StaffGuard, imports: [StaffModule] }),
        RatchetDashboardModule.forRootAsync({
          imports: [StaffModule],
          inject: [Staff],
          useFactory: async (staff: Staff) => ({
            path: 'b',
            guard: ({ access }) => access === 'read' && staff.onCall,
          }),
        }),
      ],
    });
    expect((await ask(`${url}/a/api/session`)).json).toEqual({ actor: 'night shift', mayAct: true });
    expect((await ask(`${url}/b/api/session`)).json).toEqual({ actor: 'night shift', mayAct: false });
    const providing = await apps.listen({
      imports: [RatchetDashboardModule.forRoot({ guard: StaffGuard })],
      providers: [Staff, StaffGuard],
    });
    expect((await ask(`${providing.url}/ratchet/api/session`)).text).toContain('night shift');
  });

  it.each(['production', 'development', 'test', undefined])(
    'is required under NODE_ENV=%j',
    async (NODE_ENV) => {
      jest.replaceProperty(process, 'env', { ...process.env, NODE_ENV });
      await expect(guardedBy(undefined as never)).rejects.toMatchObject({ code: 'DASHBOARD_UNGUARDED' });
      expect((await ask(await guardedBy(() => 'ops'))).status).toBe(200);
    },
  );

  it('is required if forRoot has no options, or the factory of forRootAsync returns none', async () => {
    const error = {
      code: 'DASHBOARD_UNGUARDED',
      message: expect.stringContaining('nestjs-ratchet dashboard'),
    };
    const boot = async (dashboard: () => DynamicModule) => await apps.listen({ imports: [dashboard()] });
    await expect(boot(() => RatchetDashboardModule.forRoot(undefined as never))).rejects.toMatchObject(error);
    const useFactory = () => ({ path: '/jobs' }) as never;
    await expect(boot(() => RatchetDashboardModule.forRootAsync({ useFactory }))).rejects.toMatchObject(
      error,
    );
  });
});
