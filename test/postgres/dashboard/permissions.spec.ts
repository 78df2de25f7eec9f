import { jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  JobScheduler,
  OnJobFailure,
  RatchetModule,
  RatchetStatistics,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import {
  basicAuthGuard,
  type DashboardGuardContext,
  type DashboardGuardFunction,
  RatchetDashboardModule,
} from 'nestjs-ratchet/dashboard';
import { memoryStore } from 'nestjs-ratchet/memory';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { ratchetError } from '../../../lib/errors/catalogue.js';
import { until } from '../../support/until.js';
import { ask, PAUSE, WebApps } from './support.js';

const apps = new WebApps();
const Mail = defineJob<object>('mail.send', { lane: 'mail' });
const Payment = defineJob<object>('payment.charge', { lane: 'payments' });
const MISSING_ID = '0193b2f1-08aa-7c03-8e41-27d100000000';
/** Gives a test a store without the jobs of other tests. */
const inMemory = () => ({ ratchet: { connection: undefined, store: memoryStore() } as object });

type Rule = (context: DashboardGuardContext) => unknown;

/** Starts an app in which `admin` may do everything, and `support` may read and do what the current rule allows. */
async function open(setup: Parameters<WebApps['listen']>[0] = {}) {
  let rule: Rule = () => false;
  const guard: DashboardGuardFunction = (context) => {
    const user = context.request.headers['x-user'];
    if (user === 'admin' || (user === 'support' && context.access === 'read' && !context.reveal)) return user;
    return Boolean(rule(context)) && user === 'support' && user;
  };
  const { app, url } = await apps.listen({
    ...setup,
    imports: [...(setup.imports ?? []), RatchetDashboardModule.forRoot({ guard })],
  });
  const as = (user: string) => (route: string, body?: object) =>
    ask(`${url}/ratchet/api/${route}`, { 'x-user': user }, body);
  return {
    app,
    scheduler: app.get(JobScheduler),
    admin: as('admin'),
    support: as('support'),
    stranger: as('stranger'),
    allow: (next: Rule) => (rule = next),
  };
}

afterEach(() => {
  jest.restoreAllMocks();
});

describe('a guard that decides by action and job', () => {
  it.each<[string, Rule]>([
    ['allows a name', ({ job }) => job?.name === 'mail.send'],
    ['refuses a name', ({ action, job }) => !(action?.kind === 'cancel' && job?.name === 'payment.charge')],
    ['refuses a lane', ({ job }) => job?.lane !== 'payments'],
    ['refuses a tag', ({ job }) => !job?.tags.includes('money')],
  ])('protects a payment however it is selected, with a rule that %s', async (tag, rule) => {
    const { scheduler, support, allow } = await open();
    allow(rule);
    const payment = await scheduler.enqueue(Payment, {}, { tags: [tag, 'money'], businessKey: tag });
    const mail = await scheduler.enqueue(Mail, {}, { tags: [tag] });
    for (const target of [
      { id: payment.id },
      { id: payment.id.toUpperCase() },
      { filter: { id: [mail.id, payment.id] } },
      { filter: { name: 'mail.send, payment.charge' } },
      { filter: { tag } },
      { filter: { lane: 'payments' } },
      { filter: { businessKey: tag } },
      { filter: { status: 'pending' } },
    ]) {
      for (const kind of ['cancel', 'abandon']) {
        for (const route of ['preview', 'actions']) {
          expect(await support(route, { kind, ...target })).toMatchObject({
            status: 403,
            json: { error: expect.stringMatching(`^You are not allowed to ${kind} .*"payment.charge"`) },
          });
        }
      }
    }
    expect(await scheduler.count({ tag, status: 'pending' })).toBe(2);
    expect((await support('actions', { kind: 'pause', id: mail.id })).json).toMatchObject({ changed: 1 });
    for (const [kind, filter, changed] of [
      ['resume', { tag, name: 'mail.send' }, 1],
      ['cancel', { tag, lane: 'mail' }, 1],
      ['cancel', { tag, lane: 'mail' }, 0],
      ['discard', { id: mail.id }, 1],
    ] as const)
      expect((await support('actions', { kind, filter })).json).toMatchObject({ changed });
  });

  it.each<[string, Rule]>([
    ['name', ({ job }) => job?.name !== 'payment.charge'],
    ['lane', ({ job }) => job?.lane !== 'payments'],
  ])('leaves out a payment that starts to match after the check by %s', async (tag, rule) => {
    const { app, scheduler, support, allow } = await open();
    allow(rule);
    await scheduler.enqueue(Mail, {}, { tags: [tag] });
    const operator = app.get(Operator);
    const act = operator.act.bind(operator);
    jest.spyOn(operator, 'act').mockImplementation(async (...given) => {
      await scheduler.enqueue(Payment, {}, { tags: [tag] });
      return act(...given);
    });
    expect((await support('actions', { kind: 'cancel', filter: { tag } })).json).toMatchObject({
      changed: 1,
    });
    expect((await scheduler.find({ tag, status: 'pending' })).jobs).toMatchObject([{ name: Payment.name }]);
  });

  it('checks at most 10 000 jobs one by one, and any number by name or for an admin', async () => {
    const { scheduler, admin, support, allow } = await open();
    allow(({ job }) => job?.name === 'many');
    const jobs = Array.from({ length: 10_001 }, () => ({ payload: {} }));
    const Many = defineJob<object>('many', { lane: 'many' });
    for (const part of [jobs.slice(0, 5_000), jobs.slice(5_000)]) await scheduler.enqueueMany(Many, part);
    const byLane = { kind: 'pause', filter: { lane: 'many' } };
    expect(await support('preview', byLane)).toMatchObject({
      status: 403,
      text: expect.stringContaining('more than 10000 jobs'),
    });
    expect((await admin('preview', byLane)).status).toBe(200);
    expect((await support('actions', { kind: 'pause', filter: { name: 'many' } })).json).toMatchObject({
      changed: 10_001,
    });
  });

  it.each<[string, Rule]>([
    [
      'lists the older kinds',
      ({ action }) => ['pause', 'resume', 'run_now', 'cancel'].includes(action!.kind),
    ],
    ['refuses pause', ({ action }) => action?.kind !== 'pause'],
    ['refuses resume', ({ action }) => action?.kind !== 'resume'],
    ['refuses run_now', ({ action }) => action?.kind !== 'run_now'],
    ['allows only the old lane', ({ job }) => job?.lane === 'mail'],
    ['allows only the new lane', ({ job }) => job?.lane === 'payments'],
    ['allows the actions on the new lane itself', ({ action }) => action?.target === 'payments'],
  ])('refuses a move to another lane, with a rule that %s', async (tag, rule) => {
    const { scheduler, support, allow } = await open(inMemory());
    allow(rule);
    const { id } = await scheduler.enqueue(Mail, {}, { tags: [tag] });
    for (const target of [{ id }, { filter: { tag } }, { filter: { name: Mail.name } }])
      for (const route of ['preview', 'actions'])
        expect((await support(route, { kind: 'move', toLane: 'payments', ...target })).status).toBe(403);
    expect(await scheduler.get(id)).toMatchObject({ lane: 'mail' });
  });

  it('lets a user move jobs between the lanes that the rule allows', async () => {
    const { scheduler, support, allow } = await open(inMemory());
    allow(({ job }) => job?.lane !== 'payments');
    const { id } = await scheduler.enqueue(Mail, {});
    expect((await support('actions', { kind: 'move', id, toLane: 'payments' })).json).toEqual({
      error: 'You are not allowed to move this "mail.send" job to the lane "payments".',
    });
    await support('actions', { kind: 'move', id, toPriority: 'high' });
    await support('actions', { kind: 'move', filter: { lane: 'mail' }, toLane: 'slow' });
    expect(await scheduler.get(id)).toMatchObject({ lane: 'slow', priority: 'high' });
  });

  it('learns the target of other actions, and the job of a schedule', async () => {
    const { app, support, allow } = await open();
    for (const job of [Mail, Payment])
      await app.get(RecurringScheduler).create({ id: `daily ${job.lane}`, every: '1d', job, payload: {} });
    allow(({ action, job }) => (job ? job.name !== 'payment.charge' : action?.target === 'mail'));
    for (const [action, refused] of [
      [{ kind: 'run_schedule', id: 'daily payments' }, 'trigger the schedule "daily payments"'],
      [{ kind: 'pause_lane', lane: 'payments' }, 'pause the lane "payments"'],
      [{ kind: 'hold_limit', limit: 'stripe', duration: '1m' }, 'hold the limit "stripe"'],
      [{ kind: 'signal', signal: 'paid', id: 'mail' }, 'send the signal "paid"'],
      [{ kind: 'drain_node', id: 'web-1' }, 'drain the node "web-1"'],
    ] as const)
      expect((await support('actions', action)).json).toEqual({
        error: `You are not allowed to ${refused}.`,
      });
    for (const action of [{ kind: 'pause_schedule', id: 'daily mail' }, PAUSE])
      expect((await support('actions', action)).json).toMatchObject({ changed: 1 });
    expect((await support('actions', { kind: 'run_schedule', id: 'none' })).status).toBe(404);
  });

  it('runs no action that names an instance which an app with one unnamed instance lacks', async () => {
    const { admin, stranger } = await open();
    expect((await stranger('actions?instance=billing', PAUSE)).status).toBe(403);
    expect(await admin('actions?instance=billing', PAUSE)).toMatchObject({
      status: 400,
      text: expect.stringContaining('must be one of default'),
    });
    expect((await admin('jobs?instance=default')).status).toBe(200);
  });

  it('loads no job for a stranger, or for a rule that ignores the job', async () => {
    const { scheduler, support, stranger, allow } = await open();
    const { id } = await scheduler.enqueue(Mail, {});
    const reads = [jest.spyOn(scheduler, 'get'), jest.spyOn(scheduler, 'findAll')];
    // The guard runs this rule before it checks the login.
    allow(({ job }) => job?.name === 'mail.send');
    for (const target of [{ id }, { id: MISSING_ID }, { id: 'no id' }, { filter: { lane: 'mail' } }]) {
      expect(await stranger('actions', { kind: 'pause', ...target })).toMatchObject({
        status: 403,
        json: { error: 'You are not allowed to view this dashboard.' },
      });
    }
    allow(({ action }) => action?.kind === 'pause' && !action.bulk);
    expect((await support('actions', { kind: 'pause', id })).json).toMatchObject({ changed: 1 });
    expect((await support('actions', { kind: 'pause', filter: { id } })).status).toBe(403);
    for (const read of reads) expect(read).not.toHaveBeenCalled();
  });

  it('tells the page which actions to offer, and logs no failure that the blank job causes', async () => {
    const { admin, support, allow } = await open();
    const teams: Record<string, string[]> = { 'mail.send': ['support'] };
    allow(({ action, job }) => action?.kind === 'redrive' && teams[job!.name]!.includes('support'));
    const { refusedActions } = (await support('session')).json as { refusedActions: string[] };
    expect(refusedActions).toEqual(expect.arrayContaining(['cancel', 'signal']));
    expect(refusedActions).not.toContain('redrive');
    expect((await admin('session')).json).toEqual({ actor: 'admin', mayAct: true });
    expect(JSON.stringify(apps.logs)).not.toContain('The dashboard guard');
  });

  describe.each<[string, Rule]>([
    ['name', ({ job }) => job?.name === 'mail.send'],
    ['lane', ({ job }) => job?.lane === 'mail'],
    ['tags', ({ job }) => job?.tags.includes('support')],
    ['tags, for a tag that no job has yet', ({ job }) => job?.tags.includes('new team')],
    ['tags, for a prefix that no job has yet', ({ job }) => job?.tags.some((tag) => tag.startsWith('team:'))],
    ['name, to refuse it', ({ job }) => job && job.name !== 'payment.charge'],
  ])('with a rule that reads the %s of the job', (_, allowsJob) => {
    it.each<[string, Rule]>([
      ['allows one kind', ({ action }) => action?.kind === 'redrive'],
      ['refuses one kind', ({ action }) => action?.kind !== 'discard'],
    ])('offers the same buttons in either order of the checks, if the rule %s', async (_, allowsKind) => {
      const { scheduler, support, allow } = await open(inMemory());
      await scheduler.enqueue(Mail, {}, { tags: ['support'] });
      await scheduler.enqueue(Payment, {});
      allow((context) => allowsKind(context) && allowsJob(context));
      const kindFirst = (await support('session')).json as { refusedActions: string[] };
      expect(kindFirst.refusedActions).toContain('discard');
      expect(kindFirst.refusedActions).not.toContain('redrive');

      allow((context) => allowsJob(context) && allowsKind(context));
      expect((await support('session')).json).toEqual(kindFirst);
      allow((context) => [allowsKind(context), allowsJob(context)].every(Boolean));
      expect((await support('session')).json).toEqual(kindFirst);
    });
  });

  it("protects a tenant's job, by id and by filter", async () => {
    const context = { capture: () => undefined, run: () => undefined, tenant: 'tenantId' };
    const { scheduler, support, allow } = await open({ ratchet: { ...inMemory().ratchet, context } });
    const { id } = await scheduler.forTenant('bank').enqueue(Mail, {});
    await scheduler.forTenant('shop').enqueue(Mail, {});
    allow(({ job }) => job?.tenant === 'shop');
    for (const target of [{ id }, { filter: { name: 'mail.send' } }, { filter: { tenant: 'bank' } }])
      expect((await support('actions', { kind: 'cancel', ...target })).status).toBe(403);
    expect((await support('preview', { kind: 'cancel', filter: { tenant: 'shop' } })).status).toBe(200);
  });

  it('keeps a button that no known job is allowed, if the rule checks the kind first', async () => {
    const { scheduler, support, allow } = await open(inMemory());
    await scheduler.enqueue(Mail, {});
    allow(({ action, job }) =>
      action?.kind === 'cancel'
        ? job?.tags.includes('rare')
        : action?.kind === 'pause' && job?.lane === 'mail',
    );
    const { refusedActions } = (await support('session')).json as { refusedActions: string[] };
    expect(refusedActions).toContain('redrive');
    expect(refusedActions).not.toContain('cancel');
  });

  it('tells the page of one job exactly which actions the guard refuses for that job', async () => {
    const { scheduler, support, allow } = await open(inMemory());
    const [mail, payment] = [await scheduler.enqueue(Mail, {}), await scheduler.enqueue(Payment, {})];
    allow(({ action, job }) => action?.kind === (job?.name === 'mail.send' ? 'redrive' : 'pause'));
    const offered = async (id: string) => {
      const { refusedActions } = (await support(`session?id=${id}`)).json as { refusedActions: string[] };
      return ['redrive', 'pause', 'cancel'].filter((kind) => !refusedActions.includes(kind));
    };
    expect([await offered(mail.id), await offered(payment.id)]).toEqual([['redrive'], ['pause']]);
  });

  it.each([
    { kind: 'signal', signal: 'approved' },
    { kind: 'hold_limit', limit: 'tenant', duration: '1s' },
    { kind: 'set_limit', limit: 'tenant', concurrency: 2 },
    { kind: 'resume_limit', limit: 'tenant' },
    { kind: 'clear_limit', limit: 'tenant' },
    { kind: 'unblock_limit', limit: 'tenant' },
  ])('passes the key of $kind to the guard, as a string', async (asked) => {
    const { support, allow } = await open(inMemory());
    allow(({ action }) => action?.key === '7');
    expect((await support('session')).json).toMatchObject({
      refusedActions: expect.not.arrayContaining([asked.kind]),
    });
    for (const route of ['preview', 'actions']) {
      expect((await support(route, { ...asked, key: 7 })).status).not.toBe(403);
      expect((await support(route, asked)).status).toBe(403);
      expect(await support(route, { ...asked, key: '8' })).toMatchObject({
        status: 403,
        json: { error: expect.stringMatching(/^You are not allowed to .* for the key "8"\.$/) },
      });
    }
  });

  it('is called once for an action if it reads only the access, even if the user may not read', async () => {
    const guard = jest.fn<DashboardGuardFunction>(({ access }) => access === 'act' && 'script');
    const { url } = await apps.listen({ imports: [RatchetDashboardModule.forRoot({ guard })] });
    const action = { kind: 'abandon', filter: { lane: 'empty' } };
    expect((await ask(`${url}/ratchet/api/actions`, {}, action)).status).toBe(200);
    expect(guard).toHaveBeenCalledTimes(1);
  });
});

describe('a guard that refuses to reveal values', () => {
  /** The parentheses would end the quote of an error early. */
  const mark = (kind: string): string => `a). MARK-${kind} (`;
  const marksIn = (text: string): string[] => [...new Set(text.match(/(?<=MARK-)[a-z]+/g))].sort();
  const options = { lane: 'secrets', backoff: { type: 'fixed', delay: '1h' } } as const;
  const Secret = defineJob<{ does: string; note: string }>('secret', options);
  const Go = defineSignal<string>('go');

  @Injectable()
  class SecretJobs {
    @Job(Secret)
    async run({ does }: { does: string }, ctx: JobContext): Promise<string> {
      ctx.logger.log(mark('log'));
      ctx.progress(mark('progress'));
      if (does === 'fail') throw new UnrecoverableError(mark('error'));
      if (does === 'retry') throw new Error(mark('retry'));
      if (does === 'cancel') ctx.cancel(mark('cancel'));
      if (does === 'step') await ctx.step('try', () => Promise.reject(new Error(mark('steperror'))));
      await ctx.step('book', () => mark('step'), {
        compensate: () => Promise.reject(new Error(mark('compensation'))),
      });
      if (does === 'undo') throw new UnrecoverableError(mark('undo'));
      await ctx.waitForSignal('wait', Go.for('key'));
      return mark('result');
    }

    @OnJobFailure(Secret, { lane: 'alerts' })
    alert(): void {}
  }

  it('shows no value on any route, although an admin has filled the caches', async () => {
    const { app, scheduler, admin, support, allow } = await open({
      // With a named instance, the dashboard also has the route `instances`.
      imports: [RatchetModule.forRoot({ name: 'other', store: memoryStore() })],
      providers: [SecretJobs],
      ratchet: {
        worker: true,
        keepLogs: true,
        context: { capture: () => mark('context'), run: (_saved, _ctx, next) => next() },
      },
    });
    const ids: string[] = [];
    for (const [does, reason] of Object.entries({
      fail: 'failed',
      retry: 'backoff',
      cancel: 'canceled',
      step: 'step_retry',
      undo: 'undoing',
      succeed: 'signal',
    })) {
      const { id } = await scheduler.enqueue(
        Secret,
        { does, note: mark('payload') },
        { metadata: { note: mark('metadata') } },
      );
      await until(async () => (await scheduler.explain(id)).reason === reason);
      ids.push(id);
    }
    await admin('actions', {
      kind: 'signal',
      signal: 'go',
      key: 'key',
      payload: JSON.stringify(mark('signal')),
    });
    await until(
      async () => (await scheduler.count({ name: ['secret', 'secret#failed'], status: 'succeeded' })) === 2,
    );
    await until(async () => (await scheduler.explain(ids[4]!)).sentence.includes('MARK-compensation'));
    ids.push((await scheduler.find({ name: 'secret#failed' })).jobs[0]!.id);
    const payload = { does: 'nothing', note: mark('schedule') };
    await app.get(RecurringScheduler).create({ id: 'secret', every: '1d', job: Secret, payload });
    await apps.database.query(`update ratchet.schedule set fault = $1 where id = 'secret'`, [mark('fault')]);
    const longTransaction = {
      code: 'long_transaction',
      severity: 'warning',
      fix: '',
      runbook: '',
      data: { query: mark('query') },
    } as const;
    jest.spyOn(scheduler, 'diagnose').mockResolvedValue([
      ...(await scheduler.diagnose()),
      {
        ...longTransaction,
        sentence: `Session 1 ("app") is slow. The session's last query was: ${mark('query')}.`,
      },
    ]);

    const routes = /routes are: (.*)\./.exec((await admin('unknown')).text)![1]!.split(', ');
    routes.push('instances');
    const queries: Record<string, string[]> = {
      instances: ['', `id=${ids[0]}`],
      job: ids.map((id) => `id=${id}`),
      jobs: ['name=secret,secret%23failed'],
      occurrences: ['id=secret'],
      schedule: ['id=secret'],
      batch: [`id=${MISSING_ID}`],
      limit: ['name=none'],
    };
    const sweep = async (as: typeof admin): Promise<string> => {
      const paths = routes.flatMap((route) => (queries[route] ?? ['']).map((query) => `${route}?${query}`));
      const answers = await Promise.all(paths.map((path) => as(path)));
      expect(paths.filter((_, at) => answers[at]!.status !== 200)).toEqual([
        `limit?name=none`,
        `batch?id=${MISSING_ID}`,
      ]);
      return answers.map(({ text }) => text).join('\n');
    };
    const all =
      'cancel compensation context error fault log metadata payload progress query result retry schedule signal step steperror undo';
    expect(marksIn(await sweep(admin)).join(' ')).toBe(all);
    expect(marksIn((await admin('instances')).text)).toContain('query');
    const refusals: Rule[] = [
      () => false,
      ({ job }) => job?.name === 'mail.send',
      ({ job }) => job?.name !== 'secret',
      ({ job }) => job?.lane !== 'secrets',
    ];
    for (const rule of refusals) {
      allow(rule);
      expect(marksIn(await sweep(support))).toEqual([]);
    }
    expect(marksIn(await sweep(admin)).join(' ')).toBe(all);
    expect((await support(`job?id=${ids[1]}`)).json).toMatchObject({
      job: { name: 'secret', payload: '[hidden]', error: '[hidden]' },
      explanation: {
        sentence: expect.stringMatching(
          /^The job has failed 1 time \(\[hidden\]\) and is waiting for a retry\. It is due in [^()]+Z\.$/,
        ),
      },
    });

    // A problem belongs to no job, so its query stays hidden from a user who may see only some jobs.
    allow(({ job }) => job?.lane === 'secrets');
    expect(marksIn(await sweep(support)).join(' ')).toBe(all.replace(' query', ''));
    const [group] = (await app.get(RatchetStatistics).deadLetter()).groups;
    expect((await support('dead-letter')).text).toContain('MARK-error');
    allow(({ job }) => job?.name !== 'secret');
    for (const filter of [{ errorGroup: group!.errorGroup }, { parentId: ids[0] }])
      expect((await support('actions', { kind: 'discard', filter })).status).toBe(403);
  });

  it("shows each message of an error group only if the user may see that message's job, and logs none", async () => {
    const Order = defineJob<number>('order', { maxRetries: 0 });
    class Orders {
      @Job(Order)
      run(no: number): never {
        throw new Error(`no order MARK-${no}`);
      }
    }
    const redact = (value: unknown, { name }: { name?: string | undefined }) =>
      name === 'order' && typeof value === 'string' ? value.replace('no order', 'no ***') : value;
    const { scheduler, admin, support, allow } = await open({
      providers: [Orders],
      ratchet: { ...inMemory().ratchet, worker: true, redact },
    });
    for (const no of [1, 1, 2]) await scheduler.enqueue(Order, no, { tags: [`owner-${no}`] });
    await until(async () => (await scheduler.count({ status: 'failed' })) === 3);
    allow(({ reveal, job }) => !reveal || job?.tags.includes('owner-2'));
    const messages = [
      { error: '[hidden]', count: 2 },
      { error: 'Error: no *** MARK-2', count: 1 },
    ];
    const { groups } = (await support('dead-letter')).json as { groups: { errorGroup: string }[] };
    expect(groups).toMatchObject([{ messages }]);
    const action = { kind: 'discard', filter: { errorGroup: groups[0]!.errorGroup } };
    expect((await support('preview', action)).json).toMatchObject({ matched: 3, messages });
    const narrowed = { ...action, filter: { ...action.filter, tag: 'owner-1' } };
    expect((await admin('preview', narrowed)).json).toMatchObject({
      messages: [{ error: 'Error: no *** MARK-1', count: 2 }],
    });
    await admin('actions', action);
    expect((await admin('actions')).text).toMatch(/^(?!.*MARK).*Discarded 3 jobs/);
  });

  it('hides the message of a database error from a user of basicAuthGuard with reveal: false', async () => {
    const guard = basicAuthGuard({ ops: { password: 'x' }, support: { password: 'x', reveal: false } });
    const { app, url } = await apps.listen({ imports: [RatchetDashboardModule.forRoot({ guard })] });
    const error = ratchetError('DATABASE_UNAVAILABLE', 0, mark('database'), { cause: undefined });
    jest.spyOn(app.get(RatchetStatistics), 'count').mockRejectedValue(error);
    const countAs = (name: string) =>
      ask(`${url}/ratchet/api/count`, { authorization: `Basic ${btoa(`${name}:x`)}` });
    expect(marksIn((await countAs('ops')).text)).toEqual(['database']);
    expect(await countAs('support')).toMatchObject({
      status: 503,
      json: {
        error: "DATABASE_UNAVAILABLE: The request failed. You are not allowed to see the error's message.",
      },
    });
  });
});
