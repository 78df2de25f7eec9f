import { describe, expect, it, jest } from '@jest/globals';
import { Rescuer } from '../../../lib/worker/maintenance/rescuer.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type DrainedBucket, type LostReport, type NodeRef } from '../../../lib/store/nodes/membership.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';

const NODE: NodeRef = { id: 'n', epoch: '1' };

function drained(changes: Partial<DrainedBucket> = {}): DrainedBucket {
  return {
    id: 'b',
    lane: 'default',
    node: { id: 'gone', epoch: '1' },
    recovered: 0,
    failed: 0,
    stuck: [],
    ...changes,
  };
}

function report(...buckets: DrainedBucket[]): LostReport {
  return { dead: [], drained: buckets, faults: [] };
}

/** A rescuer over a store whose answers the test gives. */
class Subject {
  readonly clock = new FakeClock();
  readonly events = new EngineEvents();
  readonly told: string[] = [];
  readonly woken: (readonly string[])[] = [];
  readonly errors: string[] = [];
  readonly warnings: string[] = [];
  readonly rescuer: Rescuer;
  rounds = 0;
  #answer: ((report: LostReport) => void) | undefined;

  constructor() {
    this.events.on(
      'rescued',
      ({ recovered, failed, unstarted }) =>
        void this.told.push([`rescued ${recovered}`, failed, ...(unstarted ? [unstarted] : [])].join('/')),
    );
    this.events.on('bucket', ({ to }) => void this.told.push(`bucket ${to}`));
    this.rescuer = new Rescuer({
      store: {
        rescueLost: () => {
          this.rounds += 1;
          return new Promise((resolve) => (this.#answer = resolve));
        },
      },
      clock: this.clock,
      events: this.events,
      graceMs: 30_000,
      maxCrashRedeliveries: 3,
      logger: testLogger({
        warn: (line) => void this.warnings.push(line),
        error: (line) => void this.errors.push(line),
      }),
      onWork: (lanes) => void this.woken.push(lanes),
      onFault: () => undefined,
    });
  }

  ask(): void {
    void this.rescuer.run(NODE, true);
  }

  async answerDead(): Promise<void> {
    this.#answer?.({ ...report(), dead: [{ ...NODE, host: 'h', pid: 1, heartbeatAgeMs: 31_000 }] });
    await settled();
  }

  async answer(...buckets: DrainedBucket[]): Promise<void> {
    this.#answer?.(report(...buckets));
    await settled();
  }
}

describe('Rescuer', () => {
  it.each([true, false])(
    'names the usual causes of a crash, and advises only missing shutdown hooks (hooks: %s)',
    async (hasHooks) => {
      const listeners = jest
        .spyOn(process, 'listeners')
        .mockReturnValue(Array.from({ length: hasHooks ? 10 : 0 }, () => () => undefined));
      const subject = new Subject();
      subject.ask();
      await subject.answerDead();
      listeners.mockRestore();
      expect(subject.warnings).toEqual([expect.stringMatching(/killed.*out of memory/)]);
      expect(subject.warnings[0]!.includes('enableShutdownHooks')).toBe(!hasHooks);
    },
  );

  it('wakes only the lanes in which jobs were rescued or dead-lettered', async () => {
    const subject = new Subject();
    subject.ask();
    await subject.answer(
      drained({ lane: 'empty' }),
      drained({ lane: 'mail', recovered: 1 }),
      drained({ lane: 'pdf', failed: 1 }),
      drained({ lane: 'locked', stuck: ['1'] }),
    );
    expect(subject.woken).toEqual([['mail', 'pdf']]);
    expect(subject.told).toEqual([
      'bucket draining',
      'bucket ready_to_delete',
      'bucket draining',
      'bucket ready_to_delete',
      'rescued 1/0',
      'bucket draining',
      'bucket ready_to_delete',
      'rescued 0/1',
    ]);
  });

  it('wakes lanes whose rescued jobs were only claimed ahead, and logs their number', async () => {
    const subject = new Subject();
    subject.ask();
    await subject.answer(
      drained({ lane: 'mail', unstarted: 3 }),
      drained({ lane: 'pdf', recovered: 1, unstarted: 2 }),
    );
    expect(subject.woken).toEqual([['mail', 'pdf']]);
    expect(subject.warnings).toEqual([
      expect.stringContaining(
        '0 jobs will run again, and 0 jobs exceeded maxCrashRedeliveries and went to the dead letter. ' +
          '3 jobs claimed ahead will also run, without counting a crash',
      ),
      expect.stringContaining(
        '1 job will run again, and 0 jobs exceeded maxCrashRedeliveries and went to the dead letter. ' +
          '2 jobs claimed ahead will also run, without counting a crash',
      ),
    ]);
    expect(subject.told.filter((line) => line.startsWith('rescued'))).toEqual([
      'rescued 0/0/3',
      'rescued 1/0/2',
    ]);
  });

  it('emits no event and wakes no lane after a round that rescued nothing', async () => {
    const subject = new Subject();
    subject.ask();
    await subject.answer(drained({ stuck: ['1', '2'] }));
    expect(subject.told).toEqual([]);
    expect(subject.woken).toEqual([]);
  });

  it('runs another round immediately when a rescue is requested during a round', async () => {
    const subject = new Subject();
    subject.ask();
    subject.ask();
    await subject.answer(drained({ recovered: 1 }));
    expect(subject.rounds).toBe(2);
    await subject.answer();
    expect(subject.rounds).toBe(2);
  });

  it('does not delay further rounds because of stuck rows', async () => {
    const subject = new Subject();
    subject.ask();
    subject.ask();
    await subject.answer(drained({ recovered: 1, stuck: ['1'] }));
    expect(subject.rounds).toBe(2);
    await subject.answer();
    subject.ask();
    expect(subject.rounds).toBe(3);
  });

  it('logs stuck rows at most once a minute', async () => {
    const subject = new Subject();
    for (const [waitMs, lines] of [
      [0, 1],
      [59_999, 1],
      [1, 2],
    ] as const) {
      subject.clock.advance(waitMs);
      subject.ask();
      await subject.answer(drained({ stuck: ['1'] }));
      expect(subject.errors).toHaveLength(lines);
    }
  });
});
