import { describe, expect, it } from '@jest/globals';
import { LaneWaits } from '../../../../lib/client/results/lane-waits.js';
import { laneOf } from '../../../support/engine-node.js';
import { testLogger } from '../../../support/test-logger.js';

class Subject {
  readonly lines: string[] = [];
  nowMs = 0;
  readonly waits: LaneWaits;

  constructor(reserved: number) {
    const say =
      (level: string) =>
      (message: string): void =>
        void this.lines.push(`${level}: ${message}`);
    const logger = { log: say('log'), warn: say('warn'), error: say('error'), debug: say('debug') };
    const lanes = new Map([['pages', laneOf({ concurrency: 3, reserved })]]);
    this.waits = new LaneWaits(
      { concurrency: 3, lanes },
      { monotonicMs: () => this.nowMs },
      testLogger(logger),
    );
  }

  book(): (() => void) | undefined {
    return this.waits.enter({ name: 'book', lane: 'default' }, { name: 'page', lane: 'pages' });
  }
}

describe('handlers that await jobs of another lane', () => {
  it('cause an error log, with a pause between repeats, when they hold every slot of the node', () => {
    const subject = new Subject(0);
    const leave = [subject.book(), subject.book(), subject.book()];
    expect(subject.lines).toEqual([
      'error: Every slot of this node (concurrency 3) is held by a handler that is waiting for jobs that have no reserved slots, ' +
        'so this node cannot run those jobs. The latest is job "book", which is waiting for job "page". ' +
        'For now, start another node or cancel one of the waiting jobs. ' +
        "To prevent this, reserve slots for the awaited jobs with lanes: { 'pages': { reserved: 1 } }.",
    ]);
    for (const end of leave) end?.();
    subject.nowMs = 120_000;
    subject.book();
    subject.book();
    expect(subject.lines).toHaveLength(1);
    subject.book();
    expect(subject.lines).toHaveLength(2);
  });

  it('cause no log line when that lane has reserved slots', () => {
    const subject = new Subject(1);
    for (let n = 0; n < 5; n += 1) subject.book();
    expect(subject.lines).toEqual([]);
  });
});
