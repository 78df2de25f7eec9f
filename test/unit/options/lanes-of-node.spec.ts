import { describe, expect, it } from '@jest/globals';
import { disabledPriorities, laneNameWarnings, lanesOfNode } from '../../../lib/settings/lanes.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { type LaneSettings } from '../../../lib/settings/worker-settings.js';

const lane = (given: Partial<LaneSettings> = {}): LaneSettings => ({
  concurrency: 10,
  reserved: 0,
  buckets: 1,
  bufferSize: 2_000,
  ...given,
});

const settings = {
  concurrency: 10,
  lanes: new Map([
    ['mail', lane({ concurrency: 2, buckets: 2 })],
    ['video', lane({ buckets: { lowest: 0, low: 0, normal: 1, high: 1, critical: 2 } })],
  ]),
};

describe('the lanes of a node', () => {
  it('are the default lane, the configured lanes and the lanes of its definitions, each with its buckets', () => {
    expect(lanesOfNode(settings, ['default', 'report'])).toEqual([
      { lane: 'default', ...lane(), planned: [{ lane: 'default' }] },
      {
        lane: 'mail',
        ...lane({ concurrency: 2, buckets: 2 }),
        planned: [{ lane: 'mail' }, { lane: 'mail' }],
      },
      {
        lane: 'video',
        ...settings.lanes.get('video'),
        planned: [
          { lane: 'video', priority: 4 },
          { lane: 'video', priority: 4 },
          { lane: 'video', priority: 3 },
          { lane: 'video', priority: 2 },
        ],
      },
      { lane: 'report', ...lane(), planned: [{ lane: 'report' }] },
    ]);
  });

  it('are empty when the node has no handlers', () => {
    expect(lanesOfNode(settings, [])).toEqual([]);
  });

  it('report the priorities that have no bucket', () => {
    expect(disabledPriorities(lanesOfNode(settings, ['default']))).toEqual({ video: [0, 1] });
  });
});

describe('laneNameWarnings', () => {
  it('warns about a configured lane that no handler uses, and suggests the nearest name', () => {
    const configured = {
      concurrency: 10,
      lanes: new Map(['default', 'mial', 'zzz', 'video'].map((name) => [name, lane()])),
    };
    expect(laneNameWarnings(configured, ['mail', 'video'])).toEqual([
      'lanes.mial: No handler of this node uses the lane "mial", so the name may be misspelled. Did you mean "mail"? ' +
        'The node still runs jobs that are enqueued with the lane "mial".',
      'lanes.zzz: No handler of this node uses the lane "zzz", so the name may be misspelled. ' +
        'The node still runs jobs that are enqueued with the lane "zzz".',
    ]);
  });

  it("warns about a handler's lane whose name is similar to a configured lane", () => {
    const configured = { concurrency: 10, lanes: new Map([['mail', lane()]]) };
    expect(laneNameWarnings(configured, ['mail', 'mial', 'report', 'default'])).toEqual([
      'A handler of this node uses the lane "mial", which is not in the option lanes. Did you mean "mail"? ' +
        'The node still serves "mial", with the default lane settings.',
    ]);
  });

  it('returns no warning for a node without handlers', () => {
    expect(laneNameWarnings(settings, [])).toEqual([]);
  });
});

describe('a node with maxCrashRedeliveries: 0', () => {
  it('claims ahead only in lanes that set bufferSize', () => {
    const lanes = { mail: { concurrency: 2 }, bulk: { bufferSize: 50 } };
    const { engine } = resolveOptions({
      connection: 'postgres://localhost/shop',
      maxCrashRedeliveries: 0,
      lanes,
    });
    expect(lanesOfNode(engine, ['default']).map(({ lane, bufferSize }) => [lane, bufferSize])).toEqual([
      ['default', 0],
      ['mail', 0],
      ['bulk', 50],
    ]);
  });
});
