import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { Loop } from '../../../lib/support/timing/loop.js';
import { FakeClock, settled } from '../../support/fake-clock.js';

type Round = (loop: Loop) => Promise<unknown> | number;

/** Plays the given rounds, and has nothing to do after them. */
class ScriptedLoop extends Loop {
  rounds = 0;

  constructor(
    private readonly script: Round[] = [],
    readonly clock = new FakeClock(),
    readonly errors: unknown[] = [],
  ) {
    super(clock, (error) => void errors.push(error));
  }

  /** Its rounds so far, once all that are due by then have run. */
  async roundsAfter(ms = 0): Promise<number> {
    this.clock.advance(ms);
    do await settled();
    while (this.state === 'due');
    return this.rounds;
  }

  protected override round(): Promise<unknown> | number {
    this.rounds += 1;
    return this.script.shift()?.(this) ?? Infinity;
  }
}

describe('Loop', () => {
  it('rests until it is poked, and runs one round for all pokes of the same tick', async () => {
    const loop = new ScriptedLoop();
    expect(await loop.roundsAfter(60_000)).toBe(0);
    loop.poke();
    await Promise.resolve();
    loop.poke();
    expect([loop.state, loop.rounds]).toEqual(['due', 0]);
    expect(await loop.roundsAfter()).toBe(1);
    expect([loop.state, loop.clock.pending]).toEqual(['resting', 0]);
  });

  it('rests for the time that its last round returned', async () => {
    const loop = new ScriptedLoop([() => 10, () => 100]);
    loop.poke();
    await loop.roundsAfter();
    loop.poke();
    await loop.roundsAfter();
    expect(await loop.roundsAfter(99)).toBe(2);
    expect(await loop.roundsAfter(1)).toBe(3);
  });

  it('runs a round at the earliest time that pokeIn was given, and not before', async () => {
    const loop = new ScriptedLoop();
    for (const ms of [200, 100, 400]) loop.pokeIn(ms);
    expect(await loop.roundsAfter(99)).toBe(0);
    expect(await loop.roundsAfter(1)).toBe(1);
  });

  it('runs one round at a time, and runs another after a round that did work', async () => {
    let end!: () => void;
    const loop = new ScriptedLoop([
      ({ poke }) => {
        poke();
        return new Promise<void>((resolve) => (end = resolve));
      },
    ]);
    loop.poke();
    await loop.roundsAfter();
    loop.poke();
    expect([await loop.roundsAfter(), loop.state]).toEqual([1, 'busy']);
    end();
    expect(await loop.roundsAfter()).toBe(2);
  });

  it('runs another round when it is poked during a round that finds no work', async () => {
    const loop = new ScriptedLoop([
      ({ poke }) => {
        poke();
        return Infinity;
      },
    ]);
    loop.poke();
    expect(await loop.roundsAfter()).toBe(2);
  });

  it('yields to the event loop between rounds', async () => {
    const loop = new ScriptedLoop([() => Promise.resolve(), () => Promise.resolve()]);
    loop.poke();
    for (const rounds of [1, 2, 3, 3]) {
      await settled();
      expect(loop.rounds).toBe(rounds);
    }
  });

  const broken = new Error('broken');

  it.each<[string, Round]>([
    ['rejects', () => Promise.reject(broken)],
    [
      'pokes and throws',
      ({ poke }) => {
        poke();
        throw broken;
      },
    ],
  ])('reports the error of a round that %s, and continues a second later', async (_, round) => {
    const loop = new ScriptedLoop([round]);
    loop.poke();
    await loop.roundsAfter();
    expect(loop.errors).toEqual([broken]);
    expect(await loop.roundsAfter(999)).toBe(1);
    expect(await loop.roundsAfter(1)).toBe(2);
  });

  it.each<[string, Round]>([
    ['rests', () => 10],
    ['works', () => Promise.resolve()],
    ['breaks', () => Promise.reject(broken)],
  ])('stays stopped when stop() is called in a round that %s', async (_, round) => {
    const loop = new ScriptedLoop([
      () => 100,
      (self) => {
        self.stop();
        return round(self);
      },
    ]);
    for (let pokes = 0; pokes < 3; pokes += 1) {
      loop.poke();
      await loop.roundsAfter();
    }
    expect([loop.rounds, loop.state, loop.clock.pending]).toEqual([2, 'stopped', 0]);
  });

  it('skips a round that was already due when it is stopped', async () => {
    const loop = new ScriptedLoop();
    loop.poke();
    loop.stop();
    expect(await loop.roundsAfter()).toBe(0);
  });

  it('does not inherit the async context of the caller that pokes it', async () => {
    const request = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    const loop = new ScriptedLoop([() => seen.push(request.getStore())]);
    request.run('tenant', loop.poke);
    await loop.roundsAfter();
    expect(seen).toEqual([undefined]);
  });
});
