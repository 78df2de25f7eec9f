import { describe, expect, it } from '@jest/globals';
import { disabledPriorities, warnOfSimilarLanes, lanesOfNode } from '../../../lib/settings/lanes.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { type LaneSettings } from '../../../lib/settings/worker-settings.js';
import { testLogger } from '../../support/test-logger.js';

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

describe('warnOfSimilarLanes', () => {
  function warningsFor(configured: string[], used: string[]): string[] {
    const lines: string[] = [];
    const lanes = new Map(configured.map((name) => [name, lane()]));
    warnOfSimilarLanes({ concurrency: 10, lanes }, used, testLogger({ warn: (line) => lines.push(line) }));
    return lines;
  }

  it('warns about a misspelled name in the option lanes', () => {
    expect(warningsFor(['default', 'mial', 'video'], ['mail', 'video'])).toEqual([
      'A handler of this node uses the lane "mail", which is not in the option lanes. ' +
        'The node serves that lane with the default settings. ' +
        'The option has the similar name "mial", which no handler of this node uses so far. If both mean the same lane, correct one of the names. [LANE_NOT_CONFIGURED]',
    ]);
  });

  it('does not warn if another handler uses the similar name', () => {
    expect(warningsFor(['shard-1'], ['shard-1', 'shard-2', 'default'])).toEqual([]);
  });

  it('does not warn about a configured lane that only enqueues or later handlers use', () => {
    expect(warningsFor(['bulk'], ['mail'])).toEqual([]);
    expect(warningsFor(['bulk'], [])).toEqual([]);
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
