import { setTimeout } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { begun, ChaosFixture, size, SOON, until } from './chaos-fixture.js';
import { type WorkerProcess } from './worker-process.js';

const chaos = new ChaosFixture('debounce');
const KEYS = [1, 2, 3, 4, 5, 6];
const debounce = { period: 200, maxWait: 300 };
/** Calls follow each other faster than the period, so only `maxWait` lets a job run. */
const CALL_EVERY_MS = 20;
const Index = defineJob<{ key: number; no: number }>('chaos.index', {
  debounce: { ...debounce, key: ({ key }) => key },
});

describe('debounced jobs on three nodes', () => {
  it(
    'never overlap, are due within maxWait and end with the last value, while nodes are killed and stopped',
    async () => {
      const { database, scheduler } = chaos;
      await database.query(
        'create table side_run (seq serial, key int, no int, job uuid, was_alone boolean)',
      );
      let made = 0;
      const start = (): WorkerProcess =>
        chaos.start({ ...SOON, concurrency: 2, debounce }, `node-${++made}`, {
          script: './debounce-worker.mjs',
        });
      const nodes = [start(), start(), start()];
      await Promise.all(nodes.map((node) => node.ready()));

      const calling = new AbortController();
      const callers = KEYS.map(async (key) => {
        let no = 0;
        while (!calling.signal.aborted) {
          await scheduler.enqueue(Index, { key, no: ++no });
          await setTimeout(CALL_EVERY_MS);
        }
        return { key, no };
      });
      const everyKeyRuns = async (): Promise<void> => {
        const [last] = await database.query('select coalesce(max(seq), 0) as seq from side_run');
        const keys = `select from side_run where seq > ${String(last?.['seq'])} group by key having count(*) > 1`;
        await chaos.sees(keys, KEYS.length);
      };
      for (let round = 0; round < size(1, 20); round += 1) {
        for (const signal of ['SIGKILL', 'SIGTERM'] as const) {
          const victim = nodes.shift()!;
          await victim.until(begun(), victim.events.filter(begun()).length + 1);
          victim.kill(signal);
          nodes.push(start());
          await victim.exited;
          await everyKeyRuns();
        }
      }
      calling.abort();
      const lastCalls = await Promise.all(callers);
      await until(async () => (await database.query('select from ratchet.job')).length === 0);

      expect(await database.query('select * from side_run where not was_alone')).toEqual([]);
      const lastRuns = 'select distinct on (key) key, no from side_run order by key, seq desc';
      expect(await database.query(lastRuns)).toEqual(lastCalls);
      const backwards = `select * from (select *, lag(no) over (partition by key order by seq) as before from side_run) r
                        where no < before`;
      expect(await database.query(backwards)).toEqual([]);
      const summary = `select array_agg(distinct status) as statuses, max(crashes) > 0 as has_crashed,
                            bool_and(scheduled_at <= created_at + interval '${debounce.maxWait} ms')
                              filter (where executions = 1) as within_max_wait
                       from ratchet.jobs`;
      expect(await database.query(summary)).toEqual([
        { statuses: ['succeeded'], has_crashed: true, within_max_wait: true },
      ]);
      const calls = lastCalls.reduce((sum, { no }) => sum + no, 0);
      expect(await scheduler.count({})).toBeLessThan(calls / 3);
    },
    size(90_000, 900_000),
  );
});
