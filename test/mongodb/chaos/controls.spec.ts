/**
 * Negative controls for MongoDB. Each scenario passes the history checker with its safeguard, and fails the checker when
 * that safeguard is removed from the library. If the checker misses a removed safeguard, the mixes prove nothing.
 */
import { describe, expect, it } from '@jest/globals';
import { begun, ChaosFixture, SOON, until } from '../../chaos/chaos-fixture.js';
import { type Finding } from '../../chaos/history-checker.js';
import { type Mutation } from '../../support/compile.mjs';
import { useChaosServers } from './chaos-servers.js';
import { MongoChaosStore } from './mongo-chaos-store.js';

/** The node does not learn that it was declared dead, so only the fence protects the job of its successor. */
const IGNORES_DEATH: readonly Mutation[] = [
  { file: 'node/worker-node.ts', from: '(dead) => this.#declaredDead(dead)', to: '() => {}' },
  { file: 'worker/buckets/bucket.ts', from: /if \(!answer\.owned\)/g, to: 'if (false)' },
];
/** A success is recorded for whichever claim of the job is held. */
const NO_FENCE: Mutation = {
  file: 'mongodb/queue/settle.ts',
  from: 'claimSeq: Number(claimSeq), bucketId,',
  to: "status: 'running',",
};
/** A write counts as soon as the primary has it. */
const NO_MAJORITY: readonly Mutation[] = [
  { file: 'mongodb/database.ts', from: "w: 'majority'", to: 'w: 1' },
  { file: 'mongodb/database.ts', from: "level: 'majority'", to: "level: 'local'" },
];

const store = new MongoChaosStore(useChaosServers());
const fixture = (name: string, mutations: readonly Mutation[]): ChaosFixture =>
  new ChaosFixture(`mongodb-${name}`, mutations, undefined, store);
const rules = (findings: readonly Finding[]): string[] => [...new Set(findings.map(({ rule }) => rule))];

describe('a node that resumes after it was declared dead, and finishes a job that another node is running', () => {
  describe('with the fence', () => {
    const chaos = fixture('deaf', IGNORES_DEATH);
    it('has its outcome rejected', async () => {
      const { id, successor } = await finishLate(chaos);
      await until(async () => (await chaos.scheduler.executions(id)).some(({ lateAt }) => lateAt));
      expect(await chaos.scheduler.get(id)).toMatchObject({ status: 'running' });
      await chaos.go(id, successor.pid);
      await chaos.ended([id]);
      expect(await chaos.judge([id])).toEqual([]);
    }, 90_000);
  });

  describe('without the fence', () => {
    const chaos = fixture('no-fence', [...IGNORES_DEATH, NO_FENCE]);
    it('has its outcome recorded, and the checker detects that', async () => {
      const { id } = await finishLate(chaos);
      await chaos.ended([id]);
      expect(rules(await chaos.judge([id]))).toEqual([
        'a recorded success finished its body',
        'a recorded result is that of the recorded claim',
      ]);
    }, 90_000);
  });
});

describe('a primary that dies before it has replicated an enqueue and a claim', () => {
  describe('with the concern majority', () => {
    const chaos = fixture('majority', []);
    it('loses no acknowledged job, and gives out no claim twice', async () => {
      const { held, producer, killPrimary } = await writeOnPrimaryOnly(chaos);
      expect(chaos.workers.flatMap(({ events }) => events.filter(begun()))).toEqual([]);
      expect(producer.events).toEqual([]);
      await killPrimary();
      const ids = [held, (await producer.ready()).job!];
      await chaos.ended(ids);
      expect(await chaos.judge(ids)).toEqual([]);
    }, 120_000);
  });

  describe('without the concern majority', () => {
    const chaos = fixture('no-majority', NO_MAJORITY);
    it('loses an acknowledged job and gives out a claim twice, and the checker detects both', async () => {
      const { held, node, producer, killPrimary } = await writeOnPrimaryOnly(chaos);
      await node.until(begun(held));
      const acknowledged = (await producer.ready()).job!;
      await killPrimary();
      await chaos.ended([held]);
      expect(rules(await chaos.judge([held, acknowledged]))).toEqual(
        expect.arrayContaining([
          'an acknowledged job stands in exactly one place',
          'a claim is executed by one process',
        ]),
      );
    }, 120_000);
  });
});

async function finishLate(chaos: ChaosFixture) {
  const { id } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const frozen = chaos.start(SOON, 'a');
  await frozen.until(begun(id));
  frozen.kill('SIGSTOP');
  const successor = chaos.start(SOON, 'b');
  await successor.until(begun(id));
  await chaos.go(id, frozen.pid);
  frozen.kill('SIGCONT');
  return { id, successor };
}

/** Stops the replication. A node then claims the job `held`, and another process enqueues a job. */
async function writeOnPrimaryOnly(chaos: ChaosFixture) {
  const { replicaSet } = store;
  const node = chaos.start({ concurrency: 1 }, 'a');
  await node.ready();
  // The node has opened its bucket once it has run a job.
  await chaos.ended(await chaos.enqueueQuick(1));
  node.kill('SIGSTOP');
  const { id: held } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const primary = await replicaSet.primary();
  const secondaries = replicaSet.members.filter((member) => member !== primary);
  await Promise.all(secondaries.map((member) => member.stopReplication()));

  node.kill('SIGCONT');
  await until(async () => (await store.countOnPrimary({ _id: held, status: 'running' })) === 1);
  const call = { method: 'enqueueNamed', parameters: ['chaos.work', {}] };
  const producer = chaos.start(call, 'producer', { script: './client.mjs' });
  await until(async () => (await store.countOnPrimary({ name: 'chaos.work' })) === 1);

  const killPrimary = async (): Promise<void> => {
    await node.end();
    await primary.kill();
    await Promise.all(secondaries.map((member) => member.resumeReplication()));
    await replicaSet.primary();
    await chaos.go(held);
    chaos.start({}, 'a');
  };
  return { held, node, producer, killPrimary };
}
