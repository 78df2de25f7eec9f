import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { type Settlement } from '../../../lib/store/queue/exchange.js';
import {
  type Batch,
  MAX_BATCH_BYTES,
  MAX_UNRECORDED,
  Outbox,
  type Outcome,
  PARKED_MS,
  SKIPS_BEFORE_WAITING,
} from '../../../lib/worker/buckets/outbox.js';
import { claimed } from './executor-fixture.js';

const BIG = 'x'.repeat(MAX_BATCH_BYTES * 0.6);

function add(outbox: Outbox, id: string, given: Partial<Settlement> = {}): Outcome {
  const settlement: Settlement = { id, claimSeq: '1', outcome: 'succeeded', ...given };
  return outbox.add(claimed({ id, claimSeq: settlement.claimSeq }), settlement);
}

/** Added, sent, and not answered for. */
function sent(...given: Parameters<typeof add>): Outcome {
  const [outbox] = given;
  const outcome = add(...given);
  outbox.endBatch(outbox.take(0)!);
  return outcome;
}

function* batches(outbox: Outbox, nowMs = 0): Generator<Batch> {
  for (let batch = outbox.take(nowMs); batch; batch = outbox.take(nowMs)) {
    yield batch;
    outbox.endBatch(batch);
  }
}

function record(outbox: Outbox, outcomes: readonly Outcome[]): void {
  outbox.passed(outcomes);
  for (const outcome of outcomes) outbox.remove(outcome);
}

/** The ids in each batch that is due. */
function flush(outbox: Outbox, nowMs = 0): string[][] {
  return Array.from(batches(outbox, nowMs), ({ outcomes }) => {
    record(outbox, outcomes);
    return outcomes.map(({ job }) => job.id);
  });
}

function park(...given: Parameters<typeof add>): Outcome {
  const [outbox] = given;
  const outcome = add(...given);
  for (const { outcomes } of batches(outbox)) outbox.giveUp(outcomes[0]!, 'no', 0);
  return outcome;
}

describe('Outbox batches', () => {
  it('contain all outcomes, in the order in which the jobs finished', () => {
    const outbox = new Outbox();
    for (const id of ['a', 'b', 'c']) add(outbox, id);
    expect(flush(outbox)).toEqual([['a', 'b', 'c']]);
    expect(outbox.size).toBe(0);
  });

  it('never contain two claims of one job, because replies identify outcomes by job id', () => {
    const outbox = new Outbox();
    const both = ['1', '2'].map((claimSeq) => [add(outbox, 'a', { claimSeq })]);
    expect([...batches(outbox)].map(({ outcomes }) => outcomes)).toEqual(both);
  });

  it('hold at most a megabyte of results, errors and progress, but always at least one outcome', () => {
    const outbox = new Outbox();
    add(outbox, 'a', { result: BIG + BIG });
    add(outbox, 'b', { outcome: 'failed', error: BIG });
    add(outbox, 'c', { outcome: 'snoozed', progress: BIG });
    add(outbox, 'd', { result: BIG });
    add(outbox, 'e');
    expect(flush(outbox)).toEqual([['a'], ['b'], ['c'], ['d', 'e']]);
  });

  it('carry the latest progress of running jobs, even after a failed send, and none for finished jobs', () => {
    const outbox = new Outbox();
    for (const id of ['a', 'b', 'c']) outbox.report({ id, claimSeq: '1', value: '1' });
    const failed = outbox.take(0)!;
    outbox.report({ id: 'a', claimSeq: '1', value: '2' });
    outbox.putBack(failed);
    add(outbox, 'c');
    const progress = [...batches(outbox)].flatMap((batch) => batch.progress);
    expect(progress.map(({ id, value }) => id + value)).toEqual(['a2', 'b1']);
  });

  it('wait for a locked row only after it was skipped five times, and in a separate batch', () => {
    const outbox = new Outbox();
    const held = add(outbox, 'a');
    for (let skips = 0; skips < SKIPS_BEFORE_WAITING; skips += 1) {
      expect(outbox.take(0)).toMatchObject({ kind: 'usual', outcomes: [held] });
      outbox.skipped([held], 0);
    }
    const other = add(outbox, 'b');
    expect([...batches(outbox)]).toMatchObject([
      { kind: 'locked', outcomes: [held] },
      { kind: 'usual', outcomes: [other] },
    ]);
  });

  it('include at most one batch at a time that waits for locked rows', () => {
    const outbox = new Outbox();
    const [a, b, c] = [sent(outbox, 'a'), sent(outbox, 'b'), sent(outbox, 'c')];
    for (const outcome of [a, b, c]) outcome.skips = SKIPS_BEFORE_WAITING;
    outbox.skipped([a], 0);
    outbox.skipped([b], 0);
    const wait = outbox.take(0)!;
    expect(wait).toMatchObject({ kind: 'locked', outcomes: [a] });
    outbox.skipped([c], 0);
    expect(outbox.take(0)).toBeUndefined();
    expect([...batches(outbox, 1_000)]).toMatchObject([{ kind: 'usual', outcomes: [b, c] }]);
    outbox.endBatch(wait);
    outbox.skipped([b, c], 1_000);
    expect(outbox.take(1_000)).toMatchObject({ kind: 'locked', outcomes: [b, c] });
  });

  it('do not spin, and do not wait for a locked row again for 30 s after a lock timeout', () => {
    const outbox = new Outbox();
    const held = sent(outbox, 'a');
    outbox.noteLockTimeout(0);
    let nowMs = 0;
    let batch: Batch | undefined;
    while (batch?.kind !== 'locked' && held.skips < 50) {
      outbox.skipped([held], nowMs);
      batch = outbox.take(nowMs) ?? outbox.take((nowMs = outbox.dueAtMs()));
    }
    expect(batch?.kind).toBe('locked');
    expect(Math.floor(nowMs / 1_000)).toBe(30);
  });
});

describe('outcomes that the database rejects', () => {
  it('are isolated in few sends and then recorded as failed or parked, while valid outcomes are recorded unchanged', async () => {
    const kind = fc.constantFrom('good', 'bad result', 'bad reason', 'hopeless');
    await fc.assert(
      fc.property(fc.array(kind, { minLength: 1, maxLength: 40 }), (kinds) => {
        const outbox = new Outbox();
        const all = kinds.map((_, id) => add(outbox, String(id), { result: '"r"' }));
        const refused = ({ settlement: { id, outcome, error } }: Outcome): boolean => {
          const row = kinds[Number(id)];
          if (row === 'bad result') return outcome === 'succeeded';
          if (row === 'bad reason') return outcome === 'succeeded' || error?.includes('reason') === true;
          return row === 'hopeless';
        };
        let sends = 0;
        for (const { outcomes } of batches(outbox)) {
          sends += 1;
          // One that it forgot would be adopted as a stray, and run again.
          expect(outbox.claims()).toHaveLength(outbox.size);
          if (!outcomes.some(refused)) record(outbox, outcomes);
          else if (outcomes.length > 1) outbox.halve(outcomes);
          else outbox.giveUp(outcomes[0]!, 'the reason', 0);
        }
        const bad = kinds.filter((row) => row !== 'good').length;
        expect(sends).toBeLessThanOrEqual(1 + bad * (2 * Math.ceil(Math.log2(kinds.length + 1)) + 4));
        expect(all.map(({ commit, settlement }) => commit === 'answered' && settlement.outcome)).toEqual(
          kinds.map((row) => row !== 'hopeless' && (row === 'good' ? 'succeeded' : 'failed')),
        );
        const hopeless = kinds.filter((row) => row === 'hopeless').length;
        expect(outbox.parked).toBe(hopeless);
        expect(flush(outbox, PARKED_MS - 1)).toEqual([]);
        expect(flush(outbox, PARKED_MS)).toHaveLength(hopeless);
        expect([outbox.size, outbox.hasStuck]).toEqual([0, false]);
      }),
      { seed: 1 },
    );
  });

  /** Refuses one until its tries are used up; after each, another one is recorded `beside` it. */
  function tried(mayBeGeneral: boolean, beside?: Settlement['outcome']): { tries: number; minutes: number } {
    const outbox = new Outbox();
    const outcome = sent(outbox, 'a');
    let tries = 1;
    let nowMs = 0;
    for (; outbox.backOff(outcome, mayBeGeneral, nowMs); tries += 1) {
      if (beside) add(outbox, 'b', { outcome: beside });
      expect(flush(outbox, nowMs)).toEqual(beside ? [['b']] : []);
      nowMs = outbox.dueAtMs();
      expect(outbox.take(nowMs)?.outcomes).toEqual([outcome]);
    }
    return { tries, minutes: Math.floor(nowMs / 60_000) };
  }

  it('are sent five times if the error is specific to them, or if similar outcomes are being recorded', () => {
    expect([tried(false).tries, tried(true, 'succeeded').tries]).toEqual([5, 5]);
  });

  it('are retried for five minutes while the error may affect all outcomes', () => {
    expect([tried(true).minutes, tried(true, 'retried').minutes]).toEqual([5, 5]);
  });

  it('are turned into releases by the last flush', () => {
    const outbox = new Outbox();
    const parked = park(outbox, 'a');
    const resting = sent(outbox, 'b');
    outbox.beginLastFlush();
    expect(flush(outbox)).toEqual([['a']]);
    outbox.backOff(resting, true, 0);
    expect([parked, resting].map(({ settlement }) => settlement.outcome)).toEqual(['released', 'released']);
  });
});

describe('the capacity of an Outbox', () => {
  const megabyte = { result: 'x'.repeat(1_000_000) };

  it.each<[number, string, (outbox: Outbox, id: string) => unknown]>([
    [4_000, 'outcomes', add],
    [16, 'megabytes', (outbox, id) => add(outbox, id, megabyte)],
    [100, 'outcomes that wait for a retry', (outbox, id) => outbox.backOff(sent(outbox, id), true, 0)],
    [1_000, 'parked outcomes of any size', (outbox, id) => park(outbox, id, megabyte)],
  ])('is exhausted at %i %s, and is restored when they are recorded', (most, _, fill) => {
    const outbox = new Outbox();
    for (let round = 0; round < 2; round += 1) {
      for (let n = 0; n <= most && outbox.capacity > 0; n += 1) fill(outbox, String(n));
      expect(outbox.size).toBe(most);
      flush(outbox, PARKED_MS);
      expect(outbox.capacity).toBe(MAX_UNRECORDED);
    }
  });
});
