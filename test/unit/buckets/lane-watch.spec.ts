import { beforeEach, describe, expect, it } from '@jest/globals';
import { LaneWatch } from '../../../lib/cluster/lane-watch.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { FakeClock } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';

describe('LaneWatch', () => {
  let clock: FakeClock;
  let lines: string[];
  let looks: number;
  let nodes: { lanes: string[] }[] | Error;
  let own: string[];
  let handlers: { lane: string; owner: string }[];
  let lanes: LaneWatch;

  beforeEach(() => {
    clock = new FakeClock();
    lines = [];
    looks = 0;
    nodes = [{ lanes: ['default', 'mail'] }, { lanes: ['reports'] }];
    own = [];
    handlers = [];
    lanes = watch((line) => void lines.push(line));
  });

  function watch(warn: (line: string) => void): LaneWatch {
    return new LaneWatch({
      store: {
        nodes: async () => {
          looks += 1;
          if (!Array.isArray(nodes)) throw nodes;
          return nodes as never;
        },
        unservedLanes: async () => [],
      },
      settings: {
        ...resolveOptions({ dataSource: 'none' }).engine,
        get serveLanes() {
          return own;
        },
      },
      handlers: {
        watch: () => undefined,
        all: () => handlers.map(({ lane, owner }) => ({ definition: { lane }, owner })) as never,
        lanes: () => own,
      },
      clock,
      logger: testLogger({ warn }, clock),
    });
  }

  async function note(...names: string[]): Promise<void> {
    for (const name of names) lanes.note(name);
    await lanes.settled();
  }

  it('warns about an unserved lane, lists the served lanes and suggests the most similar name', async () => {
    await note('mial');
    expect(lines).toEqual([
      'A job was enqueued into lane "mial", but no live node serves this lane. Did you mean "mail"? ' +
        'Served lanes: "default", "mail", "reports". Fix the name, or serve the lane. ' +
        'To serve the lane, add it to the serveLanes option of a node. On a node without serveLanes, ' +
        'add it to the lanes option, or register a handler whose job definition uses the lane.' +
        ' (runbook: node_modules/nestjs-ratchet/docs/operations.md#lane_unserved) [LANE_UNSERVED]',
    ]);
    await note('elsewhere');
    expect(lines[1]).toContain('lane "elsewhere", but no live node serves this lane. Served lanes:');
  });

  it('does not query the store for a lane that this or another node is known to serve', async () => {
    own = ['own'];
    await note('own');
    expect(looks).toBe(0);
    await note('mail', 'reports', 'default', 'own');
    expect(looks).toBe(1);
    for (let n = 0; n < 100; n += 1) await note('mail', 'reports');
    expect(looks).toBe(1);
    expect(lines).toEqual([]);
  });

  it('sends one query for all lanes that are noted while the query is in flight', async () => {
    await note(...Array.from({ length: 500 }, () => 'mial'), 'raports');
    expect(looks).toBe(1);
    expect(lines).toHaveLength(2);
  });

  it('queries at most every 30 s, and warns about a lane at most once a minute', async () => {
    for (let second = 0; second < 120; second += 1) {
      await note('mial');
      clock.advance(1_000);
    }
    expect(looks).toBe(4);
    expect(lines).toHaveLength(2);
  });

  it('stops warning about a lane once a node serves it', async () => {
    await note('new');
    nodes = [{ lanes: ['new'] }];
    clock.advance(61_000);
    await note('new');
    await note('new');
    expect(lines).toHaveLength(1);
    expect(looks).toBe(2);
  });

  it('does not warn when there are no live nodes, or when the list of nodes cannot be read', async () => {
    nodes = [];
    await note('mial');
    clock.advance(31_000);
    nodes = new Error('the database is away');
    await note('mial');
    expect(looks).toBe(2);
    expect(lines).toEqual([]);
  });

  it('warns at startup about handlers whose job definition uses an unserved lane', async () => {
    own = ['own'];
    handlers = [
      { lane: 'own', owner: 'A.a' },
      { lane: 'mial', owner: 'Mails.send' },
      { lane: 'mial', owner: 'Mails.sweep' },
      { lane: 'mail', owner: 'B.b' },
    ];
    lanes.onApplicationBootstrap();
    await lanes.settled();
    expect(lines).toEqual([
      expect.stringMatching(
        /^Lane "mial" is set in the job definition of Mails\.send, Mails\.sweep, but no live node serves this lane\. Did you mean "mail"\?/,
      ),
    ]);
  });

  it('does not query the store at startup when this process serves the lanes of all its handlers', async () => {
    own = ['mail'];
    handlers = [{ lane: 'mail', owner: 'A.a' }];
    lanes.onApplicationBootstrap();
    await lanes.settled();
    expect(looks).toBe(0);
  });

  it('does not throw when the logger throws', async () => {
    lanes = watch(() => {
      throw new Error('no disk');
    });
    lanes.note('a');
    await lanes.settled();
    expect(() => lanes.note('b')).not.toThrow();
  });
});
