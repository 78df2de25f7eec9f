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
  it('rests until it is triggered, and runs one round for all triggers of the same tick', async () => {
    const loop = new ScriptedLoop();
    expect(await loop.roundsAfter(60_000)).toBe(0);
    loop.trigger();
    await Promise.resolve();
    loop.trigger();
    expect([loop.state, loop.rounds]).toEqual(['due', 0]);
    expect(await loop.roundsAfter()).toBe(1);
    expect([loop.state, loop.clock.pending]).toEqual(['resting', 0]);
  });

  it('rests for the time that its last round returned', async () => {
    const loop = new ScriptedLoop([() => 10, () => 100]);
    loop.trigger();
    await loop.roundsAfter();
    loop.trigger();
    await loop.roundsAfter();
    expect(await loop.roundsAfter(99)).toBe(2);
    expect(await loop.roundsAfter(1)).toBe(3);
  });

  it('runs a round at the earliest time that triggerIn was given, and not before', async () => {
    const loop = new ScriptedLoop();
    for (const ms of [200, 100, 400]) loop.triggerIn(ms);
    expect(await loop.roundsAfter(99)).toBe(0);
    expect(await loop.roundsAfter(1)).toBe(1);
  });

  it('runs one round at a time, and runs another after a round that did work', async () => {
    let end!: () => void;
    const loop = new ScriptedLoop([
      ({ trigger }) => {
        trigger();
        return new Promise<void>((resolve) => (end = resolve));
      },
    ]);
    loop.trigger();
    await loop.roundsAfter();
    loop.trigger();
    expect([await loop.roundsAfter(), loop.state]).toEqual([1, 'busy']);
    end();
    expect(await loop.roundsAfter()).toBe(2);
  });

  it('runs another round when it is triggered during a round that finds no work', async () => {
    const loop = new ScriptedLoop([
      ({ trigger }) => {
        trigger();
        return Infinity;
      },
    ]);
    loop.trigger();
    expect(await loop.roundsAfter()).toBe(2);
  });

  it('yields to the event loop between rounds', async () => {
    const loop = new ScriptedLoop([() => Promise.resolve(), () => Promise.resolve()]);
    loop.trigger();
    for (const rounds of [1, 2, 3, 3]) {
      await settled();
      expect(loop.rounds).toBe(rounds);
    }
  });

  const broken = new Error('broken');

  it.each<[string, Round]>([
    ['rejects', () => Promise.reject(broken)],
    [
      'triggers and throws',
      ({ trigger }) => {
        trigger();
        throw broken;
      },
    ],
  ])('reports the error of a round that %s, and continues a second later', async (_, round) => {
    const loop = new ScriptedLoop([round]);
    loop.trigger();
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
    for (let triggers = 0; triggers < 3; triggers += 1) {
      loop.trigger();
      await loop.roundsAfter();
    }
    expect([loop.rounds, loop.state, loop.clock.pending]).toEqual([2, 'stopped', 0]);
  });

  it('skips a round that was already due when it is stopped', async () => {
    const loop = new ScriptedLoop();
    loop.trigger();
    loop.stop();
    expect(await loop.roundsAfter()).toBe(0);
  });

  it('does not inherit the async context of the caller that triggers it', async () => {
    const request = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    const loop = new ScriptedLoop([() => seen.push(request.getStore())]);
    request.run('tenant', loop.trigger);
    await loop.roundsAfter();
    expect(seen).toEqual([undefined]);
  });
});
