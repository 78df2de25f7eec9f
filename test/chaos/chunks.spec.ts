import { describe, expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { begun, ChaosFixture, said, size } from './chaos-fixture.js';

/** Kills processes while they gather or run chunks. */
const chaos = new ChaosFixture('chunks');
const Row = defineJob<object>('chaos.row');

const start = (options: Record<string, unknown>, nodeId?: string) =>
  chaos.start(options, nodeId, { script: './chunks-worker.mjs' });

async function enqueue(count: number, payloadOf: (no: number) => object): Promise<string[]> {
  const jobs = Array.from({ length: count }, (_, no) => ({ payload: payloadOf(no) }));
  return (await chaos.scheduler.enqueueMany(Row, jobs)).map(({ id }) => id);
}

describe('a job that kills the process in a chunk of 100', () => {
  it.each([1, 2])(
    'goes to the dead letter alone, with maxCrashRedeliveries %d',
    async (budget) => {
      const all = await enqueue(100, (no) => ({ poison: no === 50 }));
      const options = {
        chunk: { size: 100, wait: 0 },
        concurrency: 1,
        maxCrashRedeliveries: budget,
        lanes: { default: { bufferSize: 0 } },
      };
      for (let deaths = 0; deaths <= budget; deaths++)
        expect(await start(options).exited).toMatchObject({ signal: 'SIGKILL' });
      start(options);
      await chaos.ended(all);
      expect(await chaos.database.query('select id from ratchet.dead_letter')).toEqual([{ id: all[50] }]);
    },
    120_000,
  );
});

describe('two nodes that are killed while they gather and run chunks', () => {
  it('lose no job, use no retry, and record for each job the result of its last claim', async () => {
    const gathered = await enqueue(30, () => ({ key: 'rare' }));
    const gathering = start({ chunk: { size: 50, wait: '1h' } }, 'a');
    await chaos.claimed(30);
    await gathering.end();
    expect(await chaos.database.query('select from side')).toEqual([]);

    const all = [
      ...gathered,
      ...(await enqueue(size(1_500, 20_000), (no) => ({ key: no % 3, failsOnce: no % 100 === 0 }))),
    ];
    const options = { chunk: { size: 50, wait: 100 }, concurrency: 2, workMs: 50, maxCrashRedeliveries: 100 };
    await Promise.all(
      ['a', 'b'].map(async (nodeId) => {
        for (let kills = 0; kills < size(1, 5); kills++) {
          const node = start(options, nodeId);
          await Promise.race([node.until(begun(), 3), chaos.ended(all)]);
          await node.end();
        }
        start(options, nodeId);
      }),
    );
    await chaos.ended(all);

    expect(
      await chaos.database.query(
        `select status, failures = (payload ->> 'failsOnce' is not distinct from 'true')::int as is_charged_right,
                result #>> '{}' = (select j.id || '/' || max(seq) from side where job = j.id) as is_last_result, count(*)::int
           from ratchet.jobs j group by 1, 2, 3`,
      ),
    ).toEqual([{ status: 'succeeded', is_charged_right: true, is_last_result: true, count: all.length }]);
    expect((await chaos.database.query('select from side')).length).toBeGreaterThan(all.length * 1.01);
    expect(chaos.workers.flatMap(({ events }) => events.filter(said('unhandledRejection')))).toEqual([]);
  }, 120_000);
});
