import { describe, expect, it } from '@jest/globals';
import fc from 'fast-check';
import { type Settlement } from '../../lib/store/exchange.js';
import {
  type Batch,
  MAX_BATCH_BYTES,
  MAX_UNRECORDED,
  Outbox,
  type Outcome,
  PARKED_MS,
  SKIPS_BEFORE_WAITING,
} from '../../lib/worker/outbox.js';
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

describe('the batches of an outbox', () => {
  it('take everything along, in the order of finishing', () => {
    const outbox = new Outbox();
    for (const id of ['a', 'b', 'c']) add(outbox, id);
    expect(flush(outbox)).toEqual([['a', 'b', 'c']]);
    expect(outbox.size).toBe(0);
  });

  it('hold two claims of one job apart, because answers are by job', () => {
    const outbox = new Outbox();
    const both = ['1', '2'].map((claimSeq) => [add(outbox, 'a', { claimSeq })]);
    expect([...batches(outbox)].map(({ outcomes }) => outcomes)).toEqual(both);
  });

  it('carry at most a megabyte of results, errors and progress, but always at least one', () => {
    const outbox = new Outbox();
    add(outbox, 'a', { result: BIG + BIG });
    add(outbox, 'b', { outcome: 'failed', error: BIG });
    add(outbox, 'c', { outcome: 'snoozed', progress: BIG });
    add(outbox, 'd', { result: BIG });
    add(outbox, 'e');
    expect(flush(outbox)).toEqual([['a'], ['b'], ['c'], ['d', 'e']]);
  });

  it('carry the last progress of what runs, also after a failure, and none of what has ended', () => {
    const outbox = new Outbox();
    for (const id of ['a', 'b', 'c']) outbox.report({ id, claimSeq: '1', value: '1' });
    const failed = outbox.take(0)!;
    outbox.report({ id: 'a', claimSeq: '1', value: '2' });
    outbox.putBack(failed);
    add(outbox, 'c');
    const progress = [...batches(outbox)].flatMap((batch) => batch.progress);
    expect(progress.map(({ id, value }) => id + value)).toEqual(['a2', 'b1']);
  });

  it('wait for a row only after it was skipped five times, and apart from the others', () => {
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

  it('have one wait for locked rows at a time, queued or sent', () => {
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

  it('neither spin nor wait again for half a minute after a wait in vain', () => {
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

describe('refused outcomes', () => {
  it('whatever rows are bad: each is recorded or parked, the good ones as they are, in few sends', () => {
    const kind = fc.constantFrom('good', 'bad result', 'bad reason', 'hopeless');
    fc.assert(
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

  it('are tried five times when the fault is their own, or their like is recorded beside them', () => {
    expect([tried(false).tries, tried(true, 'succeeded').tries]).toEqual([5, 5]);
  });

  it('are tried for five minutes while the fault may be everybody’s', () => {
    expect([tried(true).minutes, tried(true, 'retried').minutes]).toEqual([5, 5]);
  });

  it('are given back by the last flush', () => {
    const outbox = new Outbox();
    const parked = park(outbox, 'a');
    const resting = sent(outbox, 'b');
    outbox.beginLastFlush();
    expect(flush(outbox)).toEqual([['a']]);
    outbox.backOff(resting, true, 0);
    expect([parked, resting].map(({ settlement }) => settlement.outcome)).toEqual(['released', 'released']);
  });
});

describe('the room of an outbox', () => {
  const megabyte = { result: 'x'.repeat(1_000_000) };

  it.each<[number, string, (outbox: Outbox, id: string) => unknown]>([
    [4_000, 'outcomes', add],
    [16, 'megabytes', (outbox, id) => add(outbox, id, megabyte)],
    [100, 'that rest', (outbox, id) => outbox.backOff(sent(outbox, id), true, 0)],
    [1_000, 'that are parked, whatever their results were', (outbox, id) => park(outbox, id, megabyte)],
  ])('ends at %i %s, and comes back when they are recorded', (most, _, fill) => {
    const outbox = new Outbox();
    for (let round = 0; round < 2; round += 1) {
      for (let n = 0; n <= most && outbox.capacity > 0; n += 1) fill(outbox, String(n));
      expect(outbox.size).toBe(most);
      flush(outbox, PARKED_MS);
      expect(outbox.capacity).toBe(MAX_UNRECORDED);
    }
  });
});
