/**
 * The in-memory test kit and PostgreSQL both implement the admission rules. They must agree after each step of a random history.
 *
 * Real time passes on the database, so all durations are whole minutes, which is longer than a history takes. The in-memory clock moves one
 * millisecond with each step, so that both implementations see their events in the same order.
 */
import { createHash } from 'node:crypto';
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import {
  defineJob,
  defineLimit,
  type JobContext,
  isRatchetError,
  RatchetLimits,
  RatchetStatistics,
  UnrecoverableError,
} from 'nestjs-ratchet';
import pg from 'pg';
import { byKey, type Work } from '../../behaviour/limits/support.js';
import { DatabaseKit, type Kit, ListKit } from '../../support/testing/app.js';
import { fail, serviceDown, Stage, type Staying } from '../../support/testing/limited-jobs.js';

const MINUTE_MS = 60_000;
const RUNS = Number(process.env['RATCHET_PROPERTY_RUNS'] ?? 40);

const minutes = fc.integer({ min: 1, max: 3 }).map((count) => count * MINUTE_MS);
const maybe = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined, freq: 2 });
const seldom = <T>(value: fc.Arbitrary<T>) =>
  fc.oneof({ arbitrary: fc.constant(undefined), weight: 3 }, value);
const key = maybe(fc.constant(byKey));
const concurrency = fc.oneof(
  fc.record({ limit: fc.constant(1), key, onFailure: fc.constantFrom('continue', 'hold') }),
  fc.record({ limit: fc.integer({ min: 1, max: 3 }), key, ordered: fc.constant(false) }),
);
const rateLimit = fc.record({ max: fc.integer({ min: 1, max: 3 }), duration: minutes, key });
const policy = fc.oneof(
  fc.record({ concurrency }),
  fc.record({ rateLimit }),
  fc.record({ concurrency, rateLimit }),
);

const step = fc.record({
  kind: fc.constantFrom(
    ...([
      'enqueue',
      'enqueue',
      'enqueue',
      'enqueue',
      'start',
      'start',
      'start',
      'start',
      'end',
      'end',
      'end',
    ] as const),
    ...(['advance', 'advance', 'job', 'job', 'limit'] as const),
  ),
  /** Of a definition, a job or a limit. */
  index: fc.nat(59),
  key: fc.constantFrom('a', 'b'),
  priority: seldom(fc.constantFrom('low', 'high')),
  delay: seldom(minutes),
  ms: minutes,
  end: fc.constantFrom('succeed', 'succeed', 'retry', 'fail', 'snooze', 'down', 'hold'),
  job: fc.constantFrom('cancel', 'pause', 'resume', 'redrive', 'reschedule'),
  limit: fc.constantFrom('pause', 'resume', 'resume', 'hold', 'concurrency', 'rate', 'clear', 'unblock'),
});

const history = fc.record({
  shared: policy,
  jobs: fc.array(
    fc.record({ own: maybe(policy), isShared: fc.boolean(), lane: seldom(fc.constant('other')) }),
    {
      minLength: 1,
      maxLength: 3,
    },
  ),
  priorityBoost: fc.constantFrom(2 * MINUTE_MS, 600 * MINUTE_MS),
  steps: fc.array(step, { minLength: 40, maxLength: 60 }),
});

type Of<Arbitrary> = Arbitrary extends fc.Arbitrary<infer Value> ? Value : never;

/** Plays a history. Returns a line for each step: what it did, and how all jobs stand. */
async function play(kit: Kit, { shared, jobs, priorityBoost, steps }: Of<typeof history>): Promise<string[]> {
  const Shared = defineLimit<Work>('shared', shared);
  const definitions = jobs.map(({ own, isShared, lane }, no) => {
    const backoff = { type: 'fixed', delay: MINUTE_MS, jitter: 0 } as const;
    const options = { backoff, maxRetries: 1, timeout: '1d', lane, ...own } as const;
    return defineJob<Work>(`job${no}`, isShared ? { ...options, limits: [Shared] } : options);
  });
  const stage = new Stage();
  const { app, tester, scheduler } = await kit.boot(stage.providers(definitions), { priorityBoost });
  const limits = app.get(RatchetLimits);
  const statistics = app.get(RatchetStatistics);
  const names = [...new Set(definitions.flatMap((one) => one.limits ?? []).map(({ name }) => name))];
  const ids: string[] = [];
  const running: Staying[] = [];
  // `RatchetLimits.hold` rejects a key for a shared limit that has no keys.
  const canHoldKey = (name: string): boolean =>
    name !== Shared.name || Object.values(shared).some((rule) => rule.key !== undefined);

  const end = ({ end: how, ms, index }: Of<typeof step>, context: JobContext): unknown =>
    ({
      succeed: () => undefined,
      retry: fail(new Error('again')),
      fail: fail(new UnrecoverableError('never')),
      snooze: () => context.snooze(ms),
      down: fail(serviceDown(ms)),
      hold: () => {
        const limit = pick(definitions.find(({ name }) => name === context.name)?.limits ?? [], index);
        return (
          limit &&
          context
            .limit(limit.name)
            .hold(ms, { scope: pick([undefined, 'key', 'all', 'key', 'key'] as const, index) })
        );
      },
    })[how]();

  const take = async (one: Of<typeof step>): Promise<unknown> => {
    const { index, key: given, priority, delay, ms } = one;
    const [id, name, definition] = [pick(ids, index), pick(names, index), pick(definitions, index)];
    switch (one.kind) {
      case 'enqueue':
        return (
          definition &&
          ids.push(
            (await scheduler.enqueue(definition, { key: given, no: ids.length }, { priority, delay })).id,
          )
        );
      case 'start':
        try {
          const started = await stage.start(tester);
          running.push(started);
          return started.label;
        } catch (error) {
          if (isRatchetError(error, 'TESTING_NOTHING_DUE')) return 'nothing';
          throw error;
        }
      case 'end':
        return (await running.splice(index % running.length, 1)[0]?.end((context) => end(one, context)))
          ?.outcome;
      case 'advance':
        return tester.advance(ms);
      case 'job':
        if (id === undefined) return undefined;
        return `${one.job} ${String(await (one.job === 'reschedule' ? scheduler.reschedule(id, { delay: ms }) : scheduler[one.job](id).catch(notFailed)))}`;
      case 'limit':
        if (name === undefined) return undefined;
        if (one.limit === 'hold')
          return limits.hold(name, ms, { key: delay || !canHoldKey(name) ? undefined : given });
        if (one.limit === 'concurrency') return limits.set(name, { concurrency: ms / MINUTE_MS });
        if (one.limit === 'unblock') return limits.unblock(name, delay ? undefined : given);
        if (one.limit !== 'rate') return limits[one.limit](name);
        // No longer than any before it: the database may have forgotten the starts that a longer window would count.
        return limits.set(name, { rateLimit: { max: ms / MINUTE_MS, duration: MINUTE_MS } });
    }
  };

  const lines: string[] = [];
  const note = async (what: string): Promise<void> => {
    const { jobs: live } = await scheduler.find({
      status: ['pending', 'waiting', 'running', 'paused', 'failed'],
    });
    const stands = live
      .toReversed()
      .map(({ id, status, waitingFor }) => `${ids.indexOf(id)}:${waitingFor?.cause ?? status}`);
    statistics.refresh();
    const due = (await statistics.backlog()).reduce((sum, stream) => sum + stream.due, 0);
    lines.push(`${what} | ${stands.join(' ')} | ${due} due`);
    if (kit instanceof ListKit) await tester.advance(1);
  };
  for (const one of steps) await note(`${one.kind} ${String(await take(one))}`);
  for (const name of names) {
    for (const use of [
      { key: 'all', heldBy: '', ...(await limits.get(name)) },
      ...(await limits.keys(name)),
    ]) {
      const stops = [ids.indexOf(use.heldBy ?? ''), !!use.heldUntil, !!use.nextFreeAt];
      lines.push(`${name} ${use.key}: ${use.running} run, ${use.waiting} wait; ${stops.join()}`);
    }
  }
  for (const one of running) await one.end();
  // Nothing may be stuck that the list can run.
  await tester.advance(10 * MINUTE_MS);
  stage.started.length = 0;
  await tester.drain();
  await note(`drain ${stage.started.join(' ')}`);
  return lines;
}

function notFailed(error: unknown): string {
  if (isRatchetError(error, 'JOB_NOT_FAILED')) return 'not failed';
  throw error;
}

function pick<T>(items: readonly T[], index: number): T | undefined {
  return items[index % items.length];
}

/** The same large statements are sent after each step. Planning them each time would take most of the test's time. */
function prepareStatements(): void {
  const query = Reflect.get(pg.Client.prototype, 'query') as (...given: unknown[]) => unknown;
  Reflect.set(
    pg.Client.prototype,
    'query',
    function (this: pg.Client, config: pg.QueryConfig, ...rest: unknown[]) {
      if (config.name || !config.values?.length || 'submit' in config)
        return query.call(this, config, ...rest);
      return query.call(
        this,
        { ...config, name: createHash('sha1').update(config.text).digest('hex') },
        ...rest,
      );
    },
  );
}

const [list, database] = [new ListKit(), new DatabaseKit()];
beforeAll(async () => {
  await database.open();
  const name = new URL(database.database.url).pathname.slice(1);
  await database.database.query(`alter database "${name}" set plan_cache_mode = force_generic_plan`);
  prepareStatements();
});
afterAll(() => database.close());

it(
  'the in-memory test kit starts the same jobs as PostgreSQL, and reports the same reasons for waiting',
  async () => {
    const property = fc.property(history, async (one) => {
      try {
        expect(await play(database, one)).toEqual(await play(list, one));
      } finally {
        await Promise.all([list.clear(), database.clear()]);
      }
    });
    await fc.assert(property, {
      numRuns: RUNS,
      endOnFailure: true,
      plugins: [fc.defaultReporter({ includeErrorInReport: true })],
    });
  },
  RUNS * 10_000,
);
