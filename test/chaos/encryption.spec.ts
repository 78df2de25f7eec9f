/** Rotates keys as docs/security.md says, under load, while nodes and a rotation are killed. */
import { randomBytes } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import { type EncryptionOptions, JobScheduler, RatchetEncryption } from 'nestjs-ratchet';
import { begun, ChaosFixture, said } from './chaos-fixture.js';
import { CIPHERTEXT, Echo, EncryptedFleet, Go, receivedBy, Steps, Waiting } from './encrypted-fleet.js';
import { runLength } from './run-length.js';
import type { WorkerProcess } from './worker-process.js';

const chaos = new ChaosFixture('encryption');
const run = runLength(0);
const MIN_ROTATIONS = 3;
const ENQUEUE_EVERY_MS = 20;

const keys: string[] = [];
/** Returns the option with only these keys. The last one is current. */
function withKeys(...numbers: number[]): EncryptionOptions {
  const named = numbers.map(
    (no) => [`key-${no}`, (keys[no] ??= randomBytes(32).toString('base64'))] as const,
  );
  return { keys: Object.fromEntries(named), current: `key-${numbers.at(-1)}` };
}

async function wrappers(): Promise<string[]> {
  const rows = await chaos.database.query<{ name: string }>(
    'select distinct wrapped_by as name from ratchet.data_key order by 1',
  );
  return rows.map(({ name }) => name);
}

describe('rotations under load', () => {
  const fleet = new EncryptedFleet(chaos);

  /** Kills a rotation that has rewrapped every data key but the newest. */
  async function killRotation(encryption: EncryptionOptions): Promise<void> {
    const locker = await chaos.database.connect();
    await locker.query('begin; select from ratchet.data_key order by generation desc limit 1 for update');
    const rotator = fleet.start('rotator', { encryption, worker: false, rotates: true });
    const blocked = `pg_stat_activity where datname = current_database() and wait_event_type = 'Lock' and query like '%data_key%'`;
    await chaos.sees(`select from ${blocked}`);
    await rotator.end();
    await chaos.database.query(`select pg_terminate_backend(pid, 10000) from ${blocked}`);
    await locker.query('rollback');
  }

  it(
    'lose no value and use no retry, although nodes and a rotation are killed and old keys are removed',
    async () => {
      const nodes = new Map<string, WorkerProcess>();
      const restart = async (id: string, encryption: EncryptionOptions): Promise<void> => {
        const victim = nodes.get(id);
        await victim?.until(begun(), victim.events.filter(begun()).length + 1);
        await victim?.end();
        const node = fleet.start(id, { encryption, maxCrashRedeliveries: 100 });
        nodes.set(id, node);
        await node.ready();
      };
      let client = await fleet.client(withKeys(0, 1));
      const scheduler = (): JobScheduler => client.get(JobScheduler);
      const expected = new Map<string, string>();
      const secret = (): string => `secret ${randomBytes(8).toString('hex')}`;

      const loading = new AbortController();
      const load = (async () => {
        while (!loading.signal.aborted) {
          for (const definition of [Echo, Steps]) {
            const payload = secret();
            expected.set(
              (await scheduler().enqueue(definition, payload, { metadata: { payload } })).id,
              payload,
            );
          }
          await setTimeout(ENQUEUE_EVERY_MS);
        }
      })();
      await Promise.all(['a', 'b'].map((id) => restart(id, withKeys(0, 1))));

      /** These jobs are written with each data key, and run at the end. */
      const [delayed, waiting]: [string[], string[]] = [[], []];
      const endMs = performance.now() + run.seconds * 1_000;
      let current = 1;
      while (current <= MIN_ROTATIONS || performance.now() < endMs) {
        const payload = secret();
        delayed.push((await scheduler().enqueue(Echo, payload, { delay: '1d' })).id);
        expected.set(delayed.at(-1)!, payload);
        waiting.push((await scheduler().enqueue(Waiting, payload)).id);

        // Each deploy adds the next key, and removes the key that the last rotation has replaced.
        const [before, next] = [withKeys(current + 1, current), withKeys(current, current + 1)];
        const previous = client;
        client = await fleet.client(before);
        await restart('a', before);
        if (current % 2 === 0) {
          await restart('b', before);
          await killRotation(next);
          expect(await wrappers()).toEqual([`key-${current}`, `key-${current + 1}`].sort());
          await restart('a', next);
        } else await restart('b', next);
        const rotator = await fleet.client(next);
        expect(await rotator.get(RatchetEncryption).rotateKey()).toMatchObject({ rewrapped: current });
        current += 1;
        expect(await wrappers()).toEqual([`key-${current}`]);
        await Promise.all([rotator.close(), previous.close()]);
      }
      client = await fleet.client(withKeys(current));
      await Promise.all(['a', 'b'].map((id) => restart(id, withKeys(current))));
      loading.abort();
      await load;
      for (const id of delayed) await scheduler().reschedule(id, { delay: 0 });
      for (const id of waiting) {
        expected.set(id, secret());
        await scheduler().signal(Go, expected.get(id)!, { key: id });
      }
      await chaos.ended([...expected.keys()]);

      const outcomes = new Map<string, unknown>();
      for await (const { id, status, failures, result } of scheduler().findAll())
        outcomes.set(id, status === 'succeeded' && failures === 0 ? result : { status, failures });
      expect(outcomes).toEqual(expected);
      expect(receivedBy(...chaos.workers).filter((values) => CIPHERTEXT.test(values))).toEqual([]);
      expect(chaos.workers.flatMap(({ events }) => events.filter(said('unhandledRejection')))).toEqual([]);
      expect(chaos.workers.flatMap(({ log }) => log.filter((line) => /data key/.test(line)))).toEqual([]);
      const [stored] = await chaos.database.query<{ keys: number; isPlain: boolean; crashes: number }>(
        `select count(distinct split_part(payload::text, '.', 3))::int as keys, bool_or(j::text like '%secret %') as "isPlain",
                sum(crashes)::int as crashes from ratchet.jobs j`,
      );
      expect(stored).toMatchObject({ keys: current, isPlain: false });
      run.say(
        `${current - 1} rotations, ${expected.size} jobs, ${stored?.crashes} of them interrupted by a kill`,
      );
    },
    120_000 + run.seconds * 1_000,
  );
});
