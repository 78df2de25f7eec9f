/**
 * Admissions of several jobs at once, with claims ahead and with jobs without limits. `test/postgres/testing/limits.property.spec.ts` compares
 * admissions of one job, also under rates by key, holds and changes at run time.
 */
import * as fc from 'fast-check';
import { type Permit } from '../../../../lib/jobs/rules/permits.js';
import { type ClaimedJob } from '../../../../lib/store/queue/exchange.js';
import { type DeclaredLimit } from '../../../../lib/store/limits/limit-store.js';
import { itAdmitsLikePostgres, MINUTE_MS, takeOne } from './both-stores.js';

const step = fc.record({
  kind: fc.constantFrom('enqueue', 'enqueue', 'admit', 'admit', 'end', 'end', 'advance'),
  jobs: fc.array(
    fc.record({
      name: fc.constantFrom('job', 'job', 'job', 'other', 'other', 'unlimited'),
      key: fc.constantFrom('a', 'b', 'c', 'd'),
      priority: fc.constantFrom(2 as const, 2 as const, 3 as const),
    }),
    { minLength: 1, maxLength: 4 },
  ),
  want: fc.nat(2),
  wantAhead: fc.nat(2),
  index: fc.nat(11),
  retries: fc.boolean(),
});

const history = fc.record({
  perKey: fc.integer({ min: 1, max: 2 }),
  order: fc.constantFrom('none' as const, 'kept' as const),
  /** The limit that the jobs named `other` have too. */
  shared: fc.constantFrom({ concurrency: 2 }, { rateLimit: { max: 3, durationMs: 2 * MINUTE_MS } }),
  /** Without the jobs named `other`, PostgreSQL can take its shortcut for one job per key. */
  hasOthers: fc.constantFrom(true, true, false),
  priorityBoostMs: fc.constantFrom(0, 2 * MINUTE_MS),
  steps: fc.array(step, { minLength: 30, maxLength: 40 }),
});

itAdmitsLikePostgres(
  'the admission rule takes the same jobs as PostgreSQL, and claims the same jobs ahead',
  history,
  async (play, { perKey, order, shared, hasOthers, priorityBoostMs, steps }) => {
    const { store } = play;
    const [byKey, forAll] = [play.name('keyed'), play.name('shared')];
    const limits: DeclaredLimit[] = [
      {
        name: byKey,
        concurrency: perKey,
        keyed: { concurrency: true, rateLimit: true },
        jobs: ['job', 'other'].map((name) => ({ name, shared: { key: false, rateKey: false } })),
      },
      {
        name: forAll,
        ...shared,
        keyed: { concurrency: false, rateLimit: false },
        jobs: [{ name: 'other', shared: { key: true, rateKey: true } }],
      },
    ];
    await store.limits.declare(limits);
    const claims: ClaimedJob[] = [];

    for (const { kind, jobs, want, wantAhead, index, retries } of steps) {
      if (kind === 'advance') play.advance(MINUTE_MS);
      if (kind === 'enqueue') {
        const made = jobs.map(({ name: drawn, key, priority }) => {
          const name = drawn === 'other' && !hasOthers ? 'job' : drawn;
          if (name === 'unlimited') return play.newJob({ priority });
          const turns: Permit[] = [{ limit: byKey, key, rateKey: key }];
          if (name === 'other') turns.push({ limit: forAll, key: '', rateKey: '' });
          return play.newJob({ name, priority, limits: { turns, order: perKey === 1 ? order : 'none' } });
        });
        await store.jobs.insert(made);
      }
      if (kind === 'admit') {
        const request = { ...play.request({ want, priorityBoostMs }), wantAhead, limits };
        const { claimed, cutOff, counted } = await store.limits.admit(request);
        await store.limits.admit({ ...request, want: 0, wantAhead: 0 });
        const taken = claimed.map(({ id, started }) => `${play.numberOf(id)}${started ? '' : ' ahead'}`);
        play.lines.push({ want, wantAhead, taken: taken.sort(), cutOff, counted });
        claims.push(...claimed.toSorted((a, b) => play.numberOf(a.id) - play.numberOf(b.id)));
        await play.claim(want - claimed.filter(({ started }) => started).length);
      }
      const ended = kind === 'end' ? takeOne(claims, index) : undefined;
      if (ended) {
        const outcome = retries
          ? ({ outcome: 'retried', error: 'again', delayMs: MINUTE_MS } as const)
          : undefined;
        await play.settle({
          id: ended.id,
          claimSeq: ended.claimSeq,
          outcome: 'succeeded',
          ranMs: 0,
          ...outcome,
        });
      }
    }
  },
);
