/**
 * Cases of `describeStoreContract` for waits and signals. Most of them check one rule: a job must never keep waiting
 * for something that has already happened.
 */
import { realTime } from '../../../../support/timing/clock.js';
import { SIGNAL_RETENTION_MS } from '../../../../jobs/definition/steps.js';
import { RETRY_WAIT, type Unserved } from '../../../../store/steps/step-store.js';
import { keyOf } from '../jobs/bench.js';
import { type Cases, DAY_MS, HOUR_MS, idsOf, isAbout, LANE, MINUTE_MS, type Scene } from '../scene.js';
import {
  ALL_SERVED,
  jobAtWait,
  openWait,
  PAID,
  paid,
  parsed,
  reclaim,
  recordsOf,
  signalsOf,
  suspendAtWait,
  take,
  waitsOf,
  write,
} from './helpers.js';

const TIMER = { branch: 'timer', delayMs: HOUR_MS };

async function wakeAll(scene: Scene): Promise<void> {
  if ((await scene.steps.wake()).again) await wakeAll(scene);
}

export function describeWaits({ it, expect }: Cases): void {
  it('checkWaits returns the remaining time of a timer, and reports when the timer has expired', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [TIMER]);
    const [running] = (await waitsOf(scene, job)).branches;
    expect([running?.step, running?.branch, running?.came]).toEqual(['wait', 'timer', undefined]);
    expect(isAbout(running?.dueInMs, HOUR_MS)).toBe(true);
    scene.travel(HOUR_MS);
    const [expired] = (await waitsOf(scene, job)).branches;
    expect([expired?.came !== undefined, expired?.dueInMs]).toEqual([true, undefined]);
  });

  it('writing a timer again does not restart it', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [TIMER]);
    scene.travel(HOUR_MS / 2);
    await openWait(scene, job, [TIMER]);
    const { branches } = await waitsOf(scene, job);
    expect(branches.map(({ dueInMs }) => isAbout(dueInMs, HOUR_MS / 2))).toEqual([true]);
  });

  it('a job that is suspended at a wait is due at its earliest timer, and counts no failure', async (scene) => {
    const until = new Date((await scene.jobs.now()).getTime() + 2 * HOUR_MS);
    const job = await jobAtWait(scene, { branch: 'date', until }, TIMER);
    expect(await scene.jobs.executions(job.id)).toMatchObject([{ outcome: 'waited' }]);
    expect(isAbout((await scene.node.exchange({ want: 1 })).nextDueInMs, HOUR_MS)).toBe(true);
    scene.travel(HOUR_MS);
    expect(await scene.node.claim()).toMatchObject([{ id: job.id, failures: 0, executions: 2 }]);
  });

  it('a job that waits only for a signal does not become due over time, and shows what it waits for', async (scene) => {
    const job = await jobAtWait(scene, PAID);
    scene.travel(10 * DAY_MS);
    expect(await scene.node.claim()).toEqual([]);
    const waitingFor = { reason: 'step', waits: [{ step: 'wait', signal: 'paid', key: 'order-1' }] };
    expect(await scene.view(job)).toMatchObject({ status: 'waiting', waitingFor });
    expect(await scene.jobs.count({ statuses: ['waiting'] })).toBe(1);
    expect(await scene.jobs.count({ statuses: ['pending'] })).toBe(0);
  });

  it('endWaits records the branch that ended a wait, and removes all of its branches', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [TIMER, PAID]);
    scene.travel(HOUR_MS);
    const endings = [{ step: 'wait', branch: 'timer', answerNo: 7 }];
    const { values, ...unserved } = await scene.steps.endWaits([{ ...keyOf(job), endings }]);
    expect(unserved).toEqual(ALL_SERVED);
    expect(parsed(values.get(job.id)?.get('wait'))).toMatchObject({ key: 'timer' });
    const [record] = await recordsOf(scene, job);
    expect(record).toMatchObject({ state: 'succeeded', answerNo: 7 });
    expect(parsed(record?.value)).toMatchObject({ key: 'timer' });
    expect((await waitsOf(scene, job)).branches).toEqual([]);
    expect(await scene.steps.isAwaited(paid())).toBe(false);
  });

  it('endWaits resets the failures of the job, unless the wait is internal to Ratchet', async (scene) => {
    await scene.node.settle(await scene.node.claimOne(), { outcome: 'retried', error: 'no', delayMs: 0 });
    const job = await scene.claimNext();
    const failuresAfter = async (name: string, no: number): Promise<number> => {
      await openWait(scene, job, [{ branch: 'timer', delayMs: 0 }], name, no);
      await scene.steps.endWaits([{ ...keyOf(job), endings: [{ step: name, branch: 'timer' }] }]);
      return (await scene.view(job)).failures;
    };
    expect([await failuresAfter('@retry 1 a', 1), await failuresAfter('sleep', 2)]).toEqual([1, 0]);
  });

  it('checkWaits and endWaits reject a stale claim', async (scene) => {
    const stale = keyOf(await scene.node.claimOne());
    await openWait(scene, stale, [{ branch: 'timer', delayMs: 0 }]);
    const current = await reclaim(scene, stale);
    expect((await scene.steps.checkWaits([{ ...stale, signalsAhead: 0 }])).size).toBe(0);
    const answer = await scene.steps.endWaits([{ ...stale, endings: [{ step: 'wait', branch: 'timer' }] }]);
    expect(answer.lost).toEqual([stale.id]);
    expect(await recordsOf(scene, current)).toMatchObject([{ state: 'open' }]);
  });

  it('"unawait" removes the branches of a wait but keeps its record, and "forget" removes both', async (scene) => {
    const job = await scene.node.claimOne();
    for (const [index, name] of ['a', 'b', 'c'].entries())
      await openWait(scene, job, [TIMER], name, index + 1);
    await write(scene, job, { unawait: ['a'], forget: ['b'] });
    expect((await waitsOf(scene, job)).branches).toMatchObject([{ step: 'c' }]);
    expect(await recordsOf(scene, job)).toMatchObject([{ name: 'a' }, { name: 'c' }]);
  });

  it('a perTenant wait gets no signal of another tenant, and removeTenant deletes what a tenant sent', async (scene) => {
    const { steps } = scene;
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID]);
    await openWait(scene, job, [{ ...PAID, tenant: 'a', perTenant: true }]);
    for (const tenant of ['a', 'b']) {
      expect(await steps.isAwaitedPerTenant(paid({ tenant }))).toBe(tenant === 'a');
      for (const perTenant of [true, false]) await steps.signal(paid({ tenant, perTenant }));
    }
    expect((await signalsOf(scene, job)).length).toBe(2);
    expect([await steps.removeTenant('a'), await signalsOf(scene, job)]).toEqual([2, []]);
  });

  it('isAwaited and isInUse are true only while a live job waits for a signal', async (scene) => {
    const { steps } = scene;
    expect([await steps.isAwaited(paid()), await steps.isInUse()]).toEqual([false, false]);
    const job = await jobAtWait(scene, PAID);
    expect([await steps.isAwaited(paid()), await steps.isInUse()]).toEqual([true, true]);
    expect(await steps.isAwaited(paid({ key: 'order-2' }))).toBe(false);
    await scene.jobs.cancel(job.id);
    expect([await steps.isAwaited(paid()), await steps.isInUse()]).toEqual([false, false]);
  });

  it('a reschedule leaves out a job that only sleeps', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [{ branch: 'time', delayMs: HOUR_MS }], 'sleep');
    await suspendAtWait(scene, job);
    expect(await scene.jobs.countWorkflows('reschedule', {})).toEqual({ leftOut: 1 });
    const { changed, leftOut } = await scene.jobs.control({ kind: 'reschedule', delayMs: 0 }, {});
    expect([changed, leftOut, (await scene.jobs.get(job.id))?.status]).toEqual([[], 1, 'waiting']);
  });

  it('a reschedule moves the retry of a step, but no other timer', async (scene) => {
    const job = await scene.node.claimOne();
    for (const name of [`${RETRY_WAIT}charge`, 'sleep'])
      await openWait(scene, job, [{ branch: 'time', delayMs: HOUR_MS }], name);
    await suspendAtWait(scene, job);
    expect(await scene.jobs.countWorkflows('reschedule', {})).toEqual({});
    await scene.jobs.control({ kind: 'reschedule', delayMs: 0 }, {});
    const { branches } = await waitsOf(scene, await scene.claimNext());
    expect(branches.flatMap(({ step, came }) => (came ? step : []))).toEqual([`${RETRY_WAIT}charge`]);
  });
}

export function describeSignals({ it, expect }: Cases): void {
  it('a wait finds an earlier signal, even if wake ran before the wait was written', async (scene) => {
    const job = await scene.node.claimOne();
    await scene.steps.signal(paid());
    await scene.steps.wake();
    await openWait(scene, job, [PAID]);
    const [signal] = await signalsOf(scene, job);
    expect(await take(scene, job, signal)).toEqual({ key: 'paid', value: { cents: 5 } });
  });

  it('wake makes every job that waits for a sent signal due, even from another connection', async (scene) => {
    const waiting = [await jobAtWait(scene, PAID), await jobAtWait(scene, PAID, TIMER)];
    await scene.steps.signal(paid());
    const { steps } = await scene.peer();
    const woken = await steps.wake();
    expect(woken.streams).toMatchObject([{ lane: LANE, priority: 2 }]);
    expect(woken.again).toBe(undefined);
    const claimed = await scene.node.claim();
    expect(idsOf(claimed).sort()).toEqual(idsOf(waiting));
    for (const job of claimed)
      expect(await take(scene, job, (await signalsOf(scene, job))[0])).toEqual({
        key: 'paid',
        value: { cents: 5 },
      });
  });

  it('a job that is woken after checkWaits but before it is settled is due immediately', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID]);
    expect(await signalsOf(scene, job)).toEqual([]);
    await scene.steps.signal(paid());
    await scene.steps.wake();
    await suspendAtWait(scene, job);
    expect(idsOf(await scene.node.claim())).toEqual([job.id]);
  });

  it('no signal is lost when it is sent while its job is being suspended at a wait', async (scene) => {
    const sender = await scene.peer();
    await scene.jobs.insert(Array.from({ length: 20 }, () => scene.node.job()));
    const served: string[] = [];
    for (const [index, job] of (await scene.node.claim(20)).entries()) {
      let sending: Promise<void> | undefined;
      /**
       * Sends the signal at the same time as one of three requests for the job: saving that it waits, checking for
       * signals, or recording its outcome. The job's index selects the request.
       */
      const sendAt = (request: number): void => {
        if (index % 3 !== request) return;
        sending = sender.steps.signal(paid({ key: job.id })).then(() => wakeAll(sender));
        sending.catch(() => undefined);
      };
      sendAt(0);
      let unserved: Unserved;
      do unserved = await openWait(scene, job, [{ ...PAID, key: job.id }]);
      while (unserved.skipped.length > 0);
      sendAt(1);
      const hasArrived = (await signalsOf(scene, job)).length > 0;
      sendAt(2);
      if (hasArrived) served.push(job.id);
      else await suspendAtWait(scene, job);
      await sending;
    }
    expect(served.length + (await scene.node.claim(20)).length).toBe(20);
  });

  it('a signal with another name or key wakes no job, and is not found by a wait', async (scene) => {
    await jobAtWait(scene, PAID);
    const running = await scene.node.claimOne();
    await openWait(scene, running, [PAID]);
    await scene.steps.signal(paid({ name: 'shipped' }));
    await scene.steps.signal(paid({ key: 'order-2' }));
    expect((await scene.steps.wake()).streams).toEqual([]);
    expect(await scene.node.claim()).toEqual([]);
    expect(await signalsOf(scene, running)).toEqual([]);
  });

  it('a woken job is claimed before the backlog of its priority', async (scene) => {
    const job = await jobAtWait(scene, PAID);
    await scene.node.inserted();
    scene.travel(MINUTE_MS);
    await scene.steps.signal(paid());
    expect((await scene.steps.wake()).streams).toEqual([{ lane: LANE, priority: 2, behind: true }]);
    expect((await scene.claimNext()).id).toBe(job.id);
  });

  it('a paused job stays paused when it is woken, and is due when it is resumed', async (scene) => {
    const job = await jobAtWait(scene, PAID);
    await scene.jobs.control({ kind: 'pause' }, { ids: [job.id] });
    await scene.steps.signal(paid());
    await scene.steps.wake();
    expect(await scene.node.claim()).toEqual([]);
    await scene.jobs.control({ kind: 'resume' }, { ids: [job.id] });
    expect(idsOf(await scene.node.claim())).toEqual([job.id]);
  });

  it('wake reaches hundreds of jobs that wait for one signal, if it is repeated while it returns "again"', async (scene) => {
    const { node, steps } = scene;
    const count = 520;
    await scene.jobs.insert(Array.from({ length: count }, () => node.job()));
    const claims = (await node.claim(count)).map(keyOf);
    const record = {
      name: 'wait',
      no: 1,
      kind: 'wait',
      state: 'open',
      tries: 0,
      failures: 0,
      compensates: false,
    } as const;
    await steps.write(
      claims.map((claim) => ({ ...claim, records: [record], waits: [{ step: 'wait', ...PAID }] })),
    );
    await node.exchange({
      settle: claims.map((claim) => ({ ...claim, outcome: 'snoozed', steps: 'waits' })),
    });
    expect(await scene.jobs.count({ statuses: ['waiting'] })).toBe(count);
    await steps.signal(paid());
    await wakeAll(scene);
    expect(await scene.jobs.count({ statuses: ['pending'] })).toBe(count);
  });

  it('a signal that was sent before a job was enqueued counts only within sinceMs', async (scene) => {
    await scene.steps.signal(paid());
    scene.travel(10 * MINUTE_MS);
    const foundWith = async (sinceMs: number): Promise<number> => {
      const job = await scene.node.claimOne();
      await openWait(scene, job, [{ ...PAID, sinceMs }]);
      return (await signalsOf(scene, job)).length;
    };
    expect([await foundWith(0), await foundWith(5 * MINUTE_MS), await foundWith(HOUR_MS)]).toEqual([0, 0, 1]);
  });

  it('a job receives each signal once, in the order in which the signals were sent', async (scene) => {
    const job = await scene.node.claimOne();
    for (const payload of ['1', '2']) await scene.steps.signal(paid({ payload }));
    for (const no of [1, 2]) {
      await openWait(scene, job, [PAID], `wait ${no}`, no);
      const [signal] = await signalsOf(scene, job);
      expect(await take(scene, job, signal, `wait ${no}`)).toEqual({ key: 'paid', value: no });
    }
    await openWait(scene, job, [PAID], 'wait 3', 3);
    expect(await signalsOf(scene, job)).toEqual([]);
  });

  it('a job does not receive a consumed signal or its duplicates again, even after the wait is deleted with "forget"', async (scene) => {
    const job = await scene.node.claimOne();
    const signal = paid();
    await scene.steps.signal(signal);
    await scene.steps.signal(signal);
    await openWait(scene, job, [PAID]);
    const found = await signalsOf(scene, job);
    expect(new Set(found.map(({ identity }) => identity)).size).toBe(1);
    await take(scene, job, found[0]);
    await write(scene, job, { forget: ['wait'] });
    await scene.steps.signal(signal);
    await openWait(scene, job, [PAID], 'wait', 2);
    expect(await signalsOf(scene, job)).toEqual([]);
  });

  it('endWaits returns the same value when it is repeated', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID]);
    await scene.steps.signal(paid({ payload: '"$value"' }));
    const [signal] = await signalsOf(scene, job);
    const value = { key: 'paid', value: '$value' };
    expect([await take(scene, job, signal), await take(scene, job, signal)]).toEqual([value, value]);
  });

  it('checkWaits returns one signal for each branch plus signalsAhead more, and reports when the list is truncated', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID], 'a', 1);
    await openWait(scene, job, [PAID], 'b', 2);
    for (let sent = 0; sent < 4; sent += 1) await scene.steps.signal(paid());
    const read = async (signalsAhead: number | undefined): Promise<unknown> => {
      const state = (await scene.steps.checkWaits([{ ...keyOf(job), signalsAhead }])).get(job.id);
      return state && [...state.sources.values()].map(({ signals, isCut }) => [signals.length, isCut]);
    };
    expect([await read(undefined), await read(1), await read(5)]).toEqual([[], [[3, true]], [[4, false]]]);
  });

  it('the timestamps of signals and timers show which came first', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID, TIMER]);
    await scene.steps.signal(paid());
    scene.travel(2 * HOUR_MS);
    await scene.steps.signal(paid());
    const timer = (await waitsOf(scene, job)).branches.find(({ came }) => came)?.came;
    expect((await signalsOf(scene, job)).map(({ at }) => at < (timer?.at ?? NaN))).toEqual([true, false]);
  });

  it('retain deletes a signal only when it is older than SIGNAL_RETENTION_MS', async (scene) => {
    const retain = () => scene.jobs.retain({ historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS });
    await scene.steps.signal(paid());
    scene.travel(SIGNAL_RETENTION_MS - HOUR_MS);
    await retain();
    // The job comes only now, because the age of a signal counts back from the oldest live job.
    scene.travel(2 * HOUR_MS);
    await scene.connection.testing.prepare?.();
    const job = await scene.node.claimOne();
    await openWait(scene, job, [{ ...PAID, sinceMs: 2 * SIGNAL_RETENTION_MS }]);
    const kept = await signalsOf(scene, job);
    await retain();
    expect([kept.length, await signalsOf(scene, job)]).toEqual([1, []]);
    expect(await take(scene, job, kept[0])).toBe(undefined);
    expect(await recordsOf(scene, job)).toMatchObject([{ state: 'open' }]);
  });

  it('a job receives a signal that was sent between calledAtMs and its insert', async (scene) => {
    const calledAtMs = realTime.monotonicMs() - MINUTE_MS;
    await scene.steps.signal(paid());
    const job = await scene.node.claimOne({ calledAtMs });
    await openWait(scene, job, [PAID]);
    expect((await signalsOf(scene, job)).length).toBe(1);
  });

  it('a perTenant signal wakes only the jobs of its tenant, and those without a tenant', async (scene) => {
    const jobs = [];
    for (const tenant of ['a', undefined, 'b']) jobs.push(await jobAtWait(scene, { ...PAID, tenant }));
    await scene.steps.signal(paid({ tenant: 'a', perTenant: true }));
    await scene.steps.wake();
    expect(idsOf(await scene.node.claim()).sort()).toEqual(idsOf(jobs.slice(0, 2)));
  });
}
