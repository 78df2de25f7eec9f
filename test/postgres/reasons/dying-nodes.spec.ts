// @heartbeat-thread: The nodes report their state with their heartbeats.
import { describe, expect, it } from '@jest/globals';
import { begun, ChaosFixture, SOON } from '../../chaos/chaos-fixture.js';
import { Asker, saying } from './scene.js';

describe('explain and diagnose, for nodes that freeze and die', () => {
  const cluster = new ChaosFixture('reasons');
  const asker = (): Asker => Object.assign(new Asker(), { scheduler: cluster.scheduler });

  it('report a blocked event loop, then missing heartbeats, and then a stuck rescue', async () => {
    const ask = asker();
    const frozen = cluster.start(SOON, 'frozen');
    const id = await ask.enqueue('chaos.spin', {}, { ms: 600_000 });
    await frozen.until(begun(id));
    await ask.found('node_stalled', { severity: 'critical', data: { node: 'frozen' } });
    await ask.explained(id, 'running', saying(/event loop has been blocked/));
    const waiting = await ask.enqueue('chaos.quick');
    await ask.explained(waiting, 'node_stalled', { nodes: ['frozen'] });
    // Old vitals are no clock that is behind.
    expect((await ask.findings()).map(({ code }) => code)).toEqual(['node_stalled']);

    await frozen.end();
    await ask.explained(id, 'node_silent', { node: 'frozen' });
    await ask.explained(waiting, 'no_node', { lastNode: 'frozen' });
    await ask.found('node_silent', { severity: 'critical' });

    await cluster.database.query('alter table ratchet.job add check (crashes = 0)');
    cluster.start({ ...SOON, worker: 'drain' }, 'rescuer');
    await ask.explained(id, 'node_lost', { node: 'frozen' });
    await ask.explained(waiting, 'no_handler', { lastNode: 'frozen' });
    await ask.found('bucket_stuck', { data: { node: 'frozen', lane: 'default' } });
    await ask.found('node_crashed', { data: { nodes: ['frozen'], duringDrain: 0 } });
  }, 120_000);

  it('report jobs that were running during two crashes', async () => {
    const ask = asker();
    const ids = await cluster.enqueue('chaos.hold', {}, 2);
    for (let crashes = 0; crashes < 2; crashes += 1) {
      const doomed = cluster.start();
      await doomed.until(begun(), 2);
      await doomed.end();
    }
    // The wait after a second crash is one second, too short for a slow machine to look.
    await cluster.buckets.pauseLane('default');
    const third = cluster.start();
    await third.ready();
    await cluster.scheduler.reschedule(ids[1]!, { delay: '1h' });
    await cluster.buckets.resumeLane('default');
    await ask.explained(ids[1]!, 'crashed', { crashes: 2, node: 'node-a' });
    await third.until(begun(ids[0]));
    await cluster.scheduler.reschedule(ids[1]!, { delay: 0 });
    await ask.explained(ids[1]!, 'isolated', { crashes: 2 });
    await ask.found('node_crashed', { data: { count: 2 } });
  }, 120_000);
});
