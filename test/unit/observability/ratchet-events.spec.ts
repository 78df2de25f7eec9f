import { AsyncLocalStorage } from 'node:async_hooks';
import { beforeEach, describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type JobCanceledEvent, type RatchetEventName } from '../../../lib/events/ratchet-event-map.js';
import { BRIDGES, RatchetEvents } from '../../../lib/events/ratchet-events.js';

const EXECUTION = { jobId: 'j', name: 'work', lane: 'default', node: 'n', claimSeq: '3', execution: 2 };
const SETTLED = { ...EXECUTION, bucket: 'b', failures: 1, crashes: 2, durationMs: 50 };
const ALL = Object.keys(BRIDGES) as RatchetEventName[];

describe('RatchetEvents', () => {
  let engine: EngineEvents;
  let events: RatchetEvents;
  let failed: [string, unknown][];

  beforeEach(() => {
    engine = new EngineEvents(() => {
      throw new Error('no listener of the engine may fail');
    });
    failed = [];
    events = new RatchetEvents(engine, (event, error) => void failed.push([event, error]));
  });

  const cancel = (jobId = 'j'): void => engine.emit('job_canceled', { jobId, running: false });

  it('translates each engine event into its public event', () => {
    const heard: [string, unknown][] = [];
    for (const name of ALL) events.on(name, (event) => heard.push([name, event]));
    engine.emit('enqueued', { jobId: 'j', name: 'work', lane: 'default', priority: 'high' });
    engine.emit('job_started', { ...EXECUTION, bucket: 'b', waitedMs: 7 });
    engine.emit('settled', { ...SETTLED, outcome: 'succeeded' });
    engine.emit('settled', { ...SETTLED, outcome: 'retried', error: 'Error: x', delayMs: 10 });
    engine.emit('settled', { ...SETTLED, outcome: 'failed', error: 'Error: x' });
    engine.emit('settled', { ...SETTLED, outcome: 'snoozed', delayMs: 10 });
    engine.emit('settled', { ...SETTLED, outcome: 'released', durationMs: undefined });
    engine.emit('settled', { ...SETTLED, outcome: 'released' });
    engine.emit('settled', { ...SETTLED, outcome: 'released', durationMs: undefined, started: false });
    engine.emit('lost', { ...EXECUTION, bucket: 'b', reason: 'claim' });
    cancel();
    const failure = { error: 'Error: x', failures: 1, durationMs: 50 };
    expect(heard).toEqual([
      ['job.enqueued', { jobId: 'j', name: 'work', lane: 'default', priority: 'high' }],
      ['job.started', { ...EXECUTION, waitedMs: 7 }],
      ['job.succeeded', { ...EXECUTION, durationMs: 50 }],
      ['job.retrying', { ...EXECUTION, ...failure, delayMs: 10 }],
      ['job.failed', { ...EXECUTION, ...failure, crashes: 2 }],
      ['job.snoozed', { ...EXECUTION, delayMs: 10, durationMs: 50 }],
      ['job.released', { ...EXECUTION, reason: 'shutdown' }],
      ['job.released', { ...EXECUTION, reason: 'unrecordable' }],
      ['job.released', { ...EXECUTION, reason: 'unbegun' }],
      ['job.lost', { ...EXECUTION, reason: 'claim' }],
      ['job.canceled', { jobId: 'j', running: false }],
    ]);
  });

  it('logs the error of a listener with the event name, and calls the other listeners', async () => {
    const heard: string[] = [];
    events.on('job.canceled', () => {
      throw 'boom';
    });
    events.on('job.canceled', async () => {
      throw new Error('later');
    });
    events.on('job.canceled', () => ({
      get then() {
        throw new Error('a hostile promise');
      },
    }));
    events.on('job.canceled', ({ jobId }) => heard.push(jobId));
    cancel();
    expect(heard).toEqual(['j']);
    await new Promise(setImmediate);
    expect(failed).toEqual([
      ['job.canceled', 'boom'],
      ['job.canceled', expect.objectContaining({ message: 'later' })],
      ['job.canceled', expect.objectContaining({ message: 'a hostile promise' })],
    ]);
  });

  it('keeps calling listeners when the logger throws', async () => {
    const heard: string[] = [];
    const broken = new RatchetEvents(engine, () => {
      throw new Error('the logger');
    });
    broken.on('job.canceled', () => Promise.reject(new Error('x')));
    broken.on('job.canceled', () => {
      throw new Error('x');
    });
    broken.on('job.canceled', ({ jobId }) => heard.push(jobId));
    cancel();
    await new Promise(setImmediate);
    expect(heard).toEqual(['j']);
  });

  it('does not wait for an async listener', () => {
    const heard: string[] = [];
    events.on('job.canceled', () => new Promise(() => {}));
    events.on('job.canceled', ({ jobId }) => heard.push(jobId));
    cancel('a');
    cancel('b');
    expect(heard).toEqual(['a', 'b']);
  });

  it("runs listeners outside the emitter's async context", () => {
    const request = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    events.on('job.canceled', () => seen.push(request.getStore()));
    request.run('of a request', () => cancel());
    expect(seen).toEqual([undefined]);
  });

  it('does not let a listener change the event that other listeners receive', () => {
    events.on('job.canceled', (event) => {
      (event as { jobId: string }).jobId = 'another';
    });
    const heard: JobCanceledEvent[] = [];
    events.on('job.canceled', (event) => heard.push(event));
    cancel();
    expect(heard).toEqual([{ jobId: 'j', running: false }]);
    expect(failed).toHaveLength(1);
  });

  it('listens to an engine event only while a public listener needs it', () => {
    const sources = ['enqueued', 'job_canceled', 'job_started', 'settled', 'lost'] as const;
    const heard = (): string[] => sources.filter((source) => engine.hasListeners(source));
    const offs = ALL.map((name) => events.on(name, () => {}));
    expect(heard()).toEqual(sources);
    for (const off of offs) off();
    expect(heard()).toEqual([]);
    events.on('job.started', () => {});
    expect(heard()).toEqual(['job_started']);
  });

  it('rejects an unknown event name, and suggests a similar name', () => {
    const on = events.on.bind(events) as (name: unknown, listener: unknown) => unknown;
    const refused = (name: unknown): unknown =>
      expect.objectContaining({ code: 'UNKNOWN_EVENT', message: expect.stringContaining(String(name)) });
    expect(() => on('job.succeded', () => {})).toThrow(refused("Did you mean 'job.succeeded'?"));
    expect(() => on('toString', () => {})).toThrow(refused('The events are job.enqueued, '));
    for (const name of [undefined, null, 7, {}, Symbol('job.failed'), Object.create(null), '']) {
      expect(() => on(name, () => {})).toThrow(refused('UNKNOWN_EVENT'));
    }
  });

  it('rejects a listener that is not a function', () => {
    const on = events.on.bind(events) as (name: unknown, listener: unknown) => unknown;
    for (const listener of [undefined, null, {}, 'log']) {
      expect(() => on('job.failed', listener)).toThrow(
        expect.objectContaining({ code: 'INVALID_LISTENER', message: expect.stringContaining('job.failed') }),
      );
    }
    expect(engine.hasListeners('settled')).toBe(false);
  });

  it('calls exactly the registered listeners, even when listeners are added or removed during an emit', async () => {
    type Step = { kind: 'on' | 'off' | 'emit' | 'offWhileCalled' | 'onWhileCalled'; who: number };
    const step = fc.record<Step>({
      kind: fc.constantFrom('on', 'off', 'emit', 'offWhileCalled', 'onWhileCalled'),
      who: fc.nat(3),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
        const bus = new EngineEvents();
        const told = new RatchetEvents(bus, () => {});
        const got: number[] = [];
        /** What should be registered, in order, and what each does when it is called. */
        let expected: { who: number; off: () => void; then: 'stay' | 'leave' | 'bring' }[] = [];
        const register = (who: number, then: 'stay' | 'leave' | 'bring'): void => {
          const entry = { who, then, off: () => {} };
          entry.off = told.on('job.canceled', () => {
            got.push(who);
            if (then === 'leave') entry.off();
            if (then === 'bring') register(who, 'stay');
          });
          expected.push(entry);
        };
        for (const { kind, who } of steps) {
          if (kind === 'on') register(who, 'stay');
          else if (kind === 'offWhileCalled') register(who, 'leave');
          else if (kind === 'onWhileCalled') register(who, 'bring');
          else if (kind === 'off') {
            for (const entry of expected.filter((one) => one.who === who)) {
              entry.off();
              entry.off();
            }
            expected = expected.filter((one) => one.who !== who);
          } else {
            const now = expected.map((one) => one.who);
            got.length = 0;
            bus.emit('job_canceled', { jobId: 'j', running: false });
            expect(got).toEqual(now);
            expected = expected.filter(({ then }) => then !== 'leave');
          }
          expect(bus.hasListeners('job_canceled')).toBe(expected.length > 0);
        }
      }),
    );
  });
});
