import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { beforeEach, describe, expect, it } from '@jest/globals';
import { map, share, take } from 'rxjs';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { publishOnChannels, RatchetEvents } from '../../../lib/events/ratchet-events.js';
import { settled } from '../../support/fake-clock.js';

describe('events$ and the diagnostics channels', () => {
  let engine: EngineEvents;
  let events: RatchetEvents;
  let reported: unknown[];
  const cancel = () => engine.emit('job_canceled', { jobId: 'a', running: false });

  beforeEach(() => {
    reported = [];
    engine = new EngineEvents();
    events = new RatchetEvents(
      engine,
      () => {},
      (error) => reported.push(error),
    );
    publishOnChannels(engine);
  });

  it('listen to the engine only while they have a subscriber', () => {
    const heard = () => [engine.hasListeners('settled'), engine.hasListeners('job_started')];
    const hear = () => {};
    expect(heard()).toEqual([false, false]);
    subscribe('nestjs-ratchet:job.failed', hear);
    expect(heard()).toEqual([true, false]);
    unsubscribe('nestjs-ratchet:job.failed', hear);
    events.events$.pipe(take(1)).subscribe();
    expect(heard()).toEqual([true, true]);
    cancel();
    expect(heard()).toEqual([false, false]);
  });

  it('report errors of subscribers, and keep delivering events', async () => {
    const fail = (reason: string) => () => {
      throw reason;
    };
    const rejecting: () => unknown = async () => fail('async')();
    events.events$.subscribe(fail('plain'));
    events.events$
      .pipe(share())
      .pipe(take(1))
      .subscribe({ next: fail('piped'), complete: fail('complete') });
    events.events$.pipe(map(fail('operator'))).subscribe();
    events.events$.pipe(take(1)).subscribe(rejecting);
    cancel();
    cancel();
    await settled();
    expect(reported).toEqual(['plain', 'piped', 'complete', 'operator', 'plain', 'async']);
  });

  it('complete immediately for a subscriber that arrives after shutdown', () => {
    engine.emit('closing', {});
    expect(events.events$.subscribe().closed).toBe(true);
  });
});
