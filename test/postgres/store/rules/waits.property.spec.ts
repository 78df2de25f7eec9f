import * as fc from 'fast-check';
import { childId, newBatchId } from '../../../../lib/jobs/definition/batches.js';
import { type ClaimRef } from '../../../../lib/store/queue/exchange.js';
import { completeUntil, matchWaits } from '../../../../lib/worker/steps/match-waits.js';
import { itAgreesWithPostgres, MINUTE_MS, takeOne } from './both-stores.js';

const waitStep = fc.record({
  kind: fc.constantFrom('enqueue', 'signal', 'signal', 'signal', 'wait', 'wait', 'check', 'check', 'advance'),
  key: fc.constantFrom('a', 'a', 'b'),
  signalId: fc.nat(3).map(String),
  sinceMs: fc.constantFrom(0, 1.5 * MINUTE_MS),
  hasTimer: fc.boolean(),
  index: fc.nat(5),
});

itAgreesWithPostgres(
  'the rules for waits end the same waits with the same signals as PostgreSQL',
  fc.array(waitStep, { minLength: 40, maxLength: 50 }),
  async (play, history) => {
    const steps = play.store.steps;
    const signal = play.name('signal');
    const claims: ClaimRef[] = [];

    for (const [no, { kind, key, signalId, sinceMs, hasTimer, index }] of history.entries()) {
      const claim = claims.at(-1 - (index % 2));
      if (kind === 'advance') play.advance(MINUTE_MS);
      if (kind === 'signal') await steps.signal({ name: signal, key, id: signalId, payload: String(no) });
      if (kind === 'enqueue') {
        await play.store.jobs.insert([play.newJob()]);
        claims.push(...(await play.claim(1)));
      }
      if (kind === 'wait' && claim) {
        const step = String(no).padStart(2, '0');
        const record = {
          name: step,
          no,
          kind,
          state: 'open',
          tries: 0,
          failures: 0,
          compensates: false,
        } as const;
        const timers = hasTimer ? [{ step, branch: 'timer', delayMs: MINUTE_MS / 2 }] : [];
        await steps.write([
          {
            ...claim,
            records: [record],
            waits: [{ step, branch: 'signal', signal, key, sinceMs }, ...timers],
          },
        ]);
      }
      if (kind === 'check' && claim) {
        const { branches, sources } = (await steps.checkWaits([{ ...claim, signalsAhead: index }])).get(
          claim.id,
        )!;
        const inOrder = branches.toSorted((a, b) => (a.step + a.branch).localeCompare(b.step + b.branch));
        const endings = matchWaits(inOrder, sources, new Set(), completeUntil(sources, true)).map(
          ({ branch: { step, branch }, signal: taken }) => ({ step, branch, signalRef: taken?.ref }),
        );
        const ended = (await steps.endWaits([{ ...claim, endings }])).values.get(claim.id)!;
        play.lines.push(
          [...sources.values()].map(({ signals, isCut }) => `${signals.length} ${isCut}`).sort(),
          new Map([...ended].map(([step, value]) => [step, JSON.parse(value) as unknown])),
        );
      }
    }
  },
);

const batchHistory = fc.record({
  maxFailures: fc.constantFrom(undefined, 0, 1),
  failsFast: fc.boolean(),
  history: fc.array(
    fc.record({
      kind: fc.oneof(
        {
          weight: 8,
          arbitrary: fc.constantFrom('send', 'send', 'succeed', 'fail', 'fail', 'cancel', 'redrive'),
        },
        { weight: 2, arbitrary: fc.constantFrom('sent', 'sent', 'sent', 'stopped', 'abandon') },
      ),
      index: fc.nat(11),
    }),
    { minLength: 15, maxLength: 20 },
  ),
});

itAgreesWithPostgres(
  'the rules for batches stop, end and reopen a batch when PostgreSQL does',
  batchHistory,
  async (play, { maxFailures, failsFast, history }) => {
    const { jobs } = play.store;
    const steps = play.store.steps;
    const id = newBatchId();
    await steps.openBatch({ id, name: 'job', parentId: undefined, maxFailures, failsFast });
    const [running, failed]: [ClaimRef[], ClaimRef[]] = [[], []];
    let sent = 0;

    for (const { kind, index } of [{ kind: 'send', index: 0 }, { kind: 'send', index: 0 }, ...history]) {
      if (kind === 'abandon') play.advance(61 * MINUTE_MS);
      if (kind === 'sent' || kind === 'stopped') await steps.closeBatch(id, kind);
      if (kind === 'send') {
        const [inserted] = await jobs.insert([
          play.newJob({ id: childId(id, sent), batch: { id, index: sent } }),
        ]);
        if (inserted?.outcome === 'created') sent += 1;
      }
      const claim = ['succeed', 'fail', 'cancel'].includes(kind) && takeOne(running, index);
      if (claim && kind === 'cancel') await jobs.cancel(claim.id);
      if (claim && kind === 'succeed')
        await play.settle({ ...claim, outcome: 'succeeded', drop: index % 2 === 0 });
      if (claim && kind === 'fail') {
        await play.settle({ ...claim, outcome: 'failed', error: 'never' });
        failed.push(claim);
      }
      const redriven = kind === 'redrive' && takeOne(failed, index);
      if (redriven) await jobs.redrive(redriven.id);
      running.push(...(await play.claim(1)));
      const { ended, stopping } = await steps.checkBatches({ ids: [id] });
      const progress = { ...(await steps.batchProgress(id)), id: undefined };
      play.lines.push({ kind, ended: ended.length, stopping: stopping.length, ...progress });
    }
  },
);
