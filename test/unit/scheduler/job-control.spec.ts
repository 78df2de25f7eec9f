import { describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import {
  type ControlAction,
  type ControlledJob,
  type ControlCursor,
  type ControlStep,
  type JobQuery,
  type JobView,
} from '../../../lib/store/jobs/job-control.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { listScheduler } from './support.js';

const job = (overrides: Partial<ControlledJob> = {}): ControlledJob => ({
  id: uuidv7(),
  name: 'note',
  lane: 'default',
  priority: 2,
  ...overrides,
});
const step = (matched: number, changed: readonly ControlledJob[], after?: string): ControlStep => ({
  matched,
  changed,
  next: after === undefined ? undefined : { after, asOf: 'then' },
});

/** A store that answers with these steps, one after another. */
function scripted(steps: readonly (ControlStep | Error)[], views: readonly Partial<JobView>[] = []) {
  const asked: { action: ControlAction; query: JobQuery; cursor: ControlCursor | undefined }[] = [];
  const answers = [...steps];
  const left = [...views];
  const made = listScheduler({
    store: {
      control: async (action, query, cursor) => {
        asked.push({ action, query, cursor });
        const answer = answers.shift();
        if (!answer) throw new Error('one step too many');
        if (!('matched' in answer)) throw answer;
        return answer;
      },
      get: async () => left.shift() as JobView | undefined,
      find: async () => ({ jobs: [], more: false }),
    },
  });
  return { ...made, asked, left };
}

describe('a bulk action', () => {
  it('continues from step to step, adds up the counts, and yields to the event loop between steps', async () => {
    const { scheduler, asked } = scripted([step(3, [job(), job()], 'a'), step(0, [], 'b'), step(1, [job()])]);
    let turns = 0;
    const acting = scheduler.cancel({ tag: 'a' });
    setImmediate(() => (turns = asked.length));
    await expect(acting).resolves.toEqual({ matched: 4, changed: 3, aborted: false });
    expect(turns).toBe(1);
    expect(asked).toEqual([
      { action: { kind: 'cancel' }, query: { tags: ['a'] }, cursor: undefined },
      { action: { kind: 'cancel' }, query: { tags: ['a'] }, cursor: { after: 'a', asOf: 'then' } },
      { action: { kind: 'cancel' }, query: { tags: ['a'] }, cursor: { after: 'b', asOf: 'then' } },
    ]);
  });

  it('cancel signals the running jobs after each step', async () => {
    const runs = job({ claimSeq: '7' });
    const later = job({ claimSeq: '1' });
    const { scheduler, signals, wakeups } = scripted([
      step(2, [job(), runs], 'a'),
      new Error('gone'),
      step(1, [later]),
    ]);
    await expect(scheduler.cancel({ tag: 'a' })).rejects.toThrow();
    expect(signals).toMatchObject([{ kind: 'cancel', jobId: runs.id, claimSeq: '7' }]);
    await scheduler.cancel({ tag: 'a' });
    expect(signals).toMatchObject([{ jobId: runs.id }, { jobId: later.id, claimSeq: '1' }]);
    expect(wakeups).toEqual([]);
  });

  it.each<['redrive' | 'resume', string]>([
    ['redrive', 'redriven'],
    ['resume', 'resumed'],
  ])('%s sends one wakeup for each lane and priority, and none for a running job', async (action) => {
    const { scheduler, wakeups, signals } = scripted([
      step(5, [
        job(),
        job(),
        job({ priority: 4 }),
        job({ lane: 'mail' }),
        ...(action === 'resume' ? [job({ lane: 'busy', claimSeq: '3' })] : []),
      ]),
    ]);
    await scheduler[action]({ tag: 'a' });
    expect(wakeups).toEqual([
      { lane: 'default', priority: 2, behind: true, source: 'test-node' },
      { lane: 'default', priority: 4, behind: true, source: 'test-node' },
      { lane: 'mail', priority: 2, behind: true, source: 'test-node' },
    ]);
    expect(signals).toEqual([]);
  });

  it('pause sends a wakeup only for claimed jobs, which may be in a buffer', async () => {
    const { scheduler, wakeups, signals } = scripted([
      step(1, [job()]),
      step(2, [job(), job({ claimSeq: '3' })]),
    ]);
    await scheduler.pause({ tag: 'a' });
    expect([wakeups, signals]).toEqual([[], []]);
    await expect(scheduler.pause({ tag: 'a' })).resolves.toMatchObject({ changed: 2 });
    expect([wakeups, signals]).toMatchObject([[{ lane: 'default', behind: true }], []]);
  });

  it('reschedule puts the due time in the wakeup only for a positive delay', async () => {
    const runAt = new Date('2030-01-01T00:00:00Z');
    const { scheduler, wakeups, asked } = scripted([step(1, [job()]), step(1, [job()]), step(1, [job()])]);
    await scheduler.reschedule({ tag: 'a' }, { delay: '5m' });
    await scheduler.reschedule({ tag: 'a' }, { delay: 0 });
    await scheduler.reschedule({ tag: 'a' }, { runAt });
    expect(asked.map(({ action }) => action)).toEqual([
      { kind: 'reschedule', delayMs: 300_000 },
      { kind: 'reschedule', delayMs: 0 },
      { kind: 'reschedule', delayMs: 0, runAt },
    ]);
    expect(wakeups.map(({ dueInMs, behind }) => [dueInMs, behind])).toEqual([
      [300_000, undefined],
      [undefined, true],
      [undefined, true],
    ]);
  });

  it('stops between two steps when its signal is aborted, and returns the counts so far', async () => {
    const controller = new AbortController();
    const { scheduler, asked } = scripted([step(3, [job()], 'a'), step(9, [job()], 'b')]);
    const acting = scheduler.cancel({ tag: 'a' }, { signal: controller.signal });
    setImmediate(() => controller.abort());
    await expect(acting).resolves.toEqual({ matched: 3, changed: 1, aborted: true });
    expect(asked).toHaveLength(1);
    await expect(scheduler.cancel({ tag: 'a' }, { signal: controller.signal })).resolves.toEqual({
      matched: 0,
      changed: 0,
      aborted: true,
    });
    expect(asked).toHaveLength(1);
  });

  it('stops before the next step when reading signal.aborted throws', async () => {
    let asked = 0;
    const signal = Object.defineProperty(new EventTarget(), 'aborted', {
      get: () => {
        asked += 1;
        if (asked > 2) throw new Error('nobody may ask');
        return false;
      },
    }) as AbortSignal;
    const { scheduler } = scripted([step(1, [job()], job().id), step(1, [job()])]);
    const acting = scheduler.cancel({ tag: 'a' }, { signal });
    await expect(acting).resolves.toMatchObject({ aborted: true });
  });

  it('does not report an abort that arrives during the last step', async () => {
    const controller = new AbortController();
    const { scheduler } = listScheduler({
      store: { control: async () => (controller.abort(), step(1, [job()])) },
    });
    await expect(scheduler.cancel({ tag: 'a' }, { signal: controller.signal })).resolves.toMatchObject({
      aborted: false,
    });
  });

  it('throws a retryable BULK_INTERRUPTED with the counts so far when a later step fails', async () => {
    const cause = new StoreError('unknown', 'the connection was lost', '57P01');
    const { scheduler } = scripted([step(500, [job(), job()], 'a'), cause]);
    await expect(scheduler.redrive({ status: 'failed' })).rejects.toMatchObject({
      code: 'BULK_INTERRUPTED',
      retryable: true,
      action: 'redrive',
      matched: 500,
      changed: 2,
      cause,
      message:
        'BULK_INTERRUPTED: redrive: The database failed after 2 jobs had been changed. All changes so far are kept. ' +
        'Repeat the call with the same filter to continue with the remaining jobs.',
    });
  });

  it.each([['that is not the last', 'a'] as const, ['that is the last', undefined] as const])(
    'sends its wakeups and throws BULK_INTERRUPTED when a step %s fails halfway',
    async (_, after) => {
      const cause = new StoreError('unknown', 'the connection was lost', '57P01');
      const done = { ...step(500, [job(), job({ priority: 3 })], after), failure: { cause } };
      const { scheduler, asked, wakeups } = scripted([done]);
      await expect(scheduler.redrive({ status: 'failed' })).rejects.toMatchObject({
        code: 'BULK_INTERRUPTED',
        matched: 500,
        changed: 2,
        cause,
      });
      expect(asked).toHaveLength(1);
      expect(wakeups).toHaveLength(2);
    },
  );

  it('throws the original error when the first step fails', async () => {
    const cause = new StoreError('fatal', 'no grant', '42501');
    await expect(scripted([cause]).scheduler.pause({ tag: 'a' })).rejects.toBe(cause);
  });

  it('only counts the jobs in a preview', async () => {
    const asked: unknown[] = [];
    const { scheduler } = listScheduler({
      store: { countControllable: async (kind, query) => (asked.push([kind, query]), 12) },
    });
    const filter = { lane: 'mail' };
    await expect(scheduler.cancel(filter, { preview: true })).resolves.toEqual({ matched: 12 });
    await scheduler.pause(filter, { preview: true });
    await scheduler.resume(filter, { preview: true });
    await scheduler.redrive(filter, { preview: true });
    await scheduler.reschedule(filter, { delay: 0 }, { preview: true });
    expect(asked).toEqual(
      ['cancel', 'pause', 'resume', 'redrive', 'reschedule'].map((kind) => [kind, { lanes: ['mail'] }]),
    );
  });
});

describe('an action on one job', () => {
  const nothing = step(0, []);
  const view = (status: JobView['status'], pauseRequested = false) => ({ status, pauseRequested });

  it.each<[string, readonly ControlStep[], readonly Partial<JobView>[], boolean]>([
    ['a pending job', [step(1, [job()])], [], true],
    ['a running job', [step(1, [job({ claimSeq: '1' })])], [], true],
    ['a paused job', [nothing], [view('paused')], true],
    ['a running job with a pause request', [nothing], [view('running', true)], true],
    ['an ended job', [nothing], [view('succeeded')], false],
    ['an unknown job', [nothing], [], false],
    ['a job whose status changed during the call', [nothing, step(1, [job()])], [view('pending')], true],
    ['a job that ended during the call', [step(1, []), nothing], [view('running'), view('failed')], false],
  ])('pause returns whether the job is now paused or will pause: %s', async (_, steps, views, answer) => {
    const { scheduler, asked, left } = scripted(steps, views);
    const id = uuidv7();
    await expect(scheduler.pause(id.toUpperCase())).resolves.toBe(answer);
    expect(asked).toHaveLength(steps.length);
    expect(asked[0]?.query).toEqual({ ids: [id] });
    expect(left).toEqual([]);
  });

  it.each<[string, readonly ControlStep[], readonly Partial<JobView>[], boolean]>([
    ['a paused job', [step(1, [job()])], [], true],
    ['a running job with a pause request', [step(1, [job({ claimSeq: '1' })])], [], true],
    ['a pending job', [nothing], [view('pending')], false],
    ['a running job', [nothing], [view('running')], false],
    ['an unknown job', [nothing], [], false],
    ['a paused job that the first attempt missed', [nothing, step(1, [job()])], [view('paused')], true],
  ])('resume returns whether it resumed the job: %s', async (_, steps, views, answer) => {
    const { scheduler, asked } = scripted(steps, views);
    await expect(scheduler.resume(uuidv7())).resolves.toBe(answer);
    expect(asked).toHaveLength(steps.length);
  });

  it.each<[string, readonly ControlStep[], readonly Partial<JobView>[], boolean]>([
    ['a pending job', [step(1, [job()])], [], true],
    ['a running job', [nothing], [view('running')], false],
    ['an ended job', [nothing], [view('canceled')], false],
    ['a job that became paused during the call', [nothing, step(1, [job()])], [view('paused')], true],
  ])('reschedule returns whether it rescheduled the job: %s', async (_, steps, views, answer) => {
    const { scheduler } = scripted(steps, views);
    await expect(scheduler.reschedule(uuidv7(), { delay: '1h' })).resolves.toBe(answer);
  });

  it('throws JOB_ROW_HELD when the row stays locked', async () => {
    const steps = Array.from({ length: 5 }, () => step(1, []));
    const views = Array.from({ length: 5 }, () => view('pending'));
    await expect(scripted(steps, views).scheduler.pause(uuidv7())).rejects.toMatchObject({
      code: 'JOB_ROW_HELD',
      action: 'pause',
      retryable: true,
      message: expect.stringMatching(
        /^JOB_ROW_HELD: pause: Another transaction has locked the row of job \S+\. Nothing/,
      ),
    });
  });

  it.each(['cancel', 'redrive'] as const)(
    '%s names the session that has locked the row, if that session is visible',
    async (action) => {
      const cause = new StoreError('unavailable', 'canceled', '55P03');
      const holders = [
        [{ pid: 7, application: 'web' }, /job \S+ \(session 7 of "web"\)\. Nothing/],
        [
          { pid: 7, application: 'web', state: 'active', openForMs: 61_400 },
          /\(session 7 of "web", active, open for 61 s\)/,
        ],
        [undefined, /Another transaction has locked .* of job [\da-f-]+\. Nothing/],
      ] as const;
      for (const [holder, message] of holders) {
        const { scheduler } = listScheduler({
          store: { [action]: () => Promise.reject(cause), holderOf: () => Promise.resolve(holder) },
        });
        const told = expect.stringMatching(message);
        await expect(scheduler[action](uuidv7())).rejects.toMatchObject({
          code: 'JOB_ROW_HELD',
          message: told,
          cause,
        });
      }
      const blind = listScheduler({ store: { [action]: () => Promise.reject(cause) } });
      await expect(blind.scheduler[action](uuidv7())).rejects.toMatchObject({ code: 'JOB_ROW_HELD' });
      const other = new StoreError('unavailable', 'shutting down', '57P03');
      const down = listScheduler({ store: { [action]: () => Promise.reject(other) } });
      await expect(down.scheduler[action](uuidv7())).rejects.toBe(other);
    },
  );

  it('throws the error that occurred while it waited for the row', async () => {
    const cause = new StoreError('unknown', 'the connection was lost', '57P01');
    const { scheduler } = scripted([{ ...step(1, []), failure: { cause } }]);
    await expect(scheduler.pause(uuidv7())).rejects.toBe(cause);
  });
});
