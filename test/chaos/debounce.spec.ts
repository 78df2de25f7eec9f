/**
 * Start times are measured in ticks instead of milliseconds, so that a loaded machine cannot fail the test. For each
 * tick, a process writes a row and then sleeps for `TICK_MS`. A job is late only if every process, including the one
 * that enqueues, has made more than `MAX_TICKS` ticks while the job could have started.
 */
import { setTimeout } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { begun, ChaosFixture, size, SOON, until } from './chaos-fixture.js';
import { type WorkerProcess } from './worker-process.js';

const chaos = new ChaosFixture('debounce');
const debounce = { period: 200, maxWait: 300 };
/** Calls follow each other faster than the period, so only `maxWait` lets a job run. */
const CALL_EVERY_MS = 20;
/**
 * A job of a slow key is still running when the next job becomes due. The jobs of a quick key wait only for `maxWait`.
 * Even a single node has more slots than there are slow keys.
 */
const KEYS = [400, 400, 400, 0, 0].map((workMs, key) => ({ key, workMs }));
const TICK_MS = 50;
const MAX_TICKS = 12;
const Index = defineJob<{ key: number; no: number; workMs: number }>('chaos.index', {
  debounce: { ...debounce, key: ({ key }) => key },
});

/**
 * Selects how many ticks each job took to start, after `maxWait` had passed and the previous job of its key had ended.
 * A job that was claimed more than once is left out, because the job has waited for a node that was killed or stopped.
 */
const START_DELAYS = `
  select j.id, (select min(ticks)::int from (
           select count(*) filter (where t.at between j.may_start_at and r.at) as ticks from side_tick t group by t.pid
           having j.may_start_at between min(t.at) and max(t.at)) processes) as ticks
    from (select id, claim_seq, greatest(created_at + interval '${debounce.maxWait} ms',
                                         lag(ended_at) over (partition by payload -> 'key' order by created_at)) as may_start_at
            from ratchet.jobs) j
    join side_run r on r.job = j.id where j.claim_seq = 1`;
const LATE_STARTS = `select * from (${START_DELAYS}) d where ticks > ${MAX_TICKS}`;
const DUE_AFTER_MAX_WAIT = `select id from ratchet.jobs
                             where executions = 1 and scheduled_at > created_at + interval '${debounce.maxWait} ms'`;

function start(): WorkerProcess {
  const options = { ...SOON, concurrency: 4, debounce, tickMs: TICK_MS };
  return chaos.start(options, `node-${chaos.workers.length + 1}`, { script: './debounce-worker.mjs' });
}

/** Calls the keys again and again while `work` runs. Waits until all jobs have ended, and returns the last calls. */
async function callDuring(
  keys: typeof KEYS,
  work: () => Promise<void>,
): Promise<{ key: number; no: number }[]> {
  let isCalling = true;
  const repeat = async (action: (no: number) => Promise<unknown>, pauseMs: number): Promise<number> => {
    let no = 0;
    while (isCalling) {
      await action(++no);
      await setTimeout(pauseMs);
    }
    return no;
  };
  const callers = keys.map(async ({ key, workMs }) => ({
    key,
    no: await repeat((no) => chaos.scheduler.enqueue(Index, { key, no, workMs }), CALL_EVERY_MS),
  }));
  const [lastCalls] = await Promise.all([
    Promise.all(callers),
    repeat(() => chaos.database.query('insert into side_tick values ($1)', [process.pid]), TICK_MS),
    work().finally(() => (isCalling = false)),
  ]);
  await until(async () => (await chaos.database.query('select from ratchet.job')).length === 0);
  return lastCalls;
}

async function everyKeyRunsTwice(): Promise<void> {
  const [last] = await chaos.database.query('select coalesce(max(seq), 0) as seq from side_run');
  const keys = `select from side_run where seq > ${String(last?.['seq'])} group by key having count(*) > 1`;
  await chaos.sees(keys, KEYS.length);
}

/** Makes a job start late although the job is due within `maxWait`. Exactly one node must be running. */
async function startOneJobLate(): Promise<void> {
  const quick = { key: KEYS.length, workMs: 0 };
  await chaos.patch('look_at_lines', /end\) as due_at/, `end) + interval '1 hour' as due_at`);
  await callDuring([quick], async () => {
    const due = `(select max(created_at) from ratchet.job) + interval '${debounce.maxWait} ms'`;
    await chaos.sees(
      `select from side_tick where at > ${due} group by pid having count(*) > ${MAX_TICKS + 1}`,
      2,
    );
    await chaos.patch('look_at_lines', / \+ interval '1 hour'/, '');
    // A call makes the node read the due time of the key again.
    await chaos.scheduler.enqueue(Index, { ...quick, no: 0 });
  });
}

describe('debounced jobs on three nodes', () => {
  it(
    'never overlap, start soon after maxWait and end with the last value, while nodes are killed and stopped',
    async () => {
      const { database, scheduler } = chaos;
      await database.query(`
        create table side_run (seq serial, key int, no int, job uuid, was_alone boolean, at timestamptz default now());
        create table side_tick (pid int, at timestamptz default now())`);
      const nodes = new Set([start(), start(), start()]);
      /** Sends the signal to the next node that starts a slow job, and replaces that node. */
      const replace = async (signal: NodeJS.Signals): Promise<void> => {
        const victim = await Promise.race(
          [...nodes].map((node) =>
            node.until(begun(), node.events.filter(begun()).length + 1).then(() => node),
          ),
        );
        victim.kill(signal);
        nodes.add(start()).delete(victim);
        await victim.exited;
      };
      const allReady = () => Promise.all([...nodes].map((node) => node.ready()));
      await allReady();
      const lastCalls = await callDuring(KEYS, async () => {
        for (let round = 0; round < size(1, 20); round += 1) {
          await allReady();
          await replace('SIGKILL');
          await replace('SIGTERM');
          await everyKeyRunsTwice();
        }
      });

      expect(await database.query('select * from side_run where not was_alone')).toEqual([]);
      const lastRuns = 'select distinct on (key) key, no from side_run order by key, seq desc';
      expect(await database.query(lastRuns)).toEqual(lastCalls);
      const backwards = `select * from (select *, lag(no) over (partition by key order by seq) as before from side_run) r
                        where no < before`;
      expect(await database.query(backwards)).toEqual([]);
      // A job whose node was killed gives way to the next job of its key.
      const gaveWay = `status = 'canceled' and crashes > 0 and error like 'superseded by %'`;
      const summary = `select array_agg(distinct status) filter (where (${gaveWay}) is not true) as statuses,
                              max(crashes) > 0 as has_crashed from ratchet.jobs`;
      expect(await database.query(summary)).toEqual([{ statuses: ['succeeded'], has_crashed: true }]);
      expect(await database.query(DUE_AFTER_MAX_WAIT)).toEqual([]);
      expect(await database.query(LATE_STARTS)).toEqual([]);
      const jobs = await scheduler.count({});
      // The check proves nothing if it leaves out most jobs.
      const measured = await database.query(`select from (${START_DELAYS}) d where ticks is not null`);
      expect(measured.length).toBeGreaterThan(jobs / 2);
      expect(jobs).toBeLessThan(lastCalls.reduce((sum, { no }) => sum + no, 0) / 3);

      // The negative control reuses the oldest node, because a new node and database would take seconds.
      await Promise.all([...nodes].slice(1).map((node) => node.end()));
      await startOneJobLate();
      expect(await database.query(DUE_AFTER_MAX_WAIT)).toEqual([]);
      expect(await database.query(LATE_STARTS)).not.toEqual([]);
    },
    size(90_000, 900_000),
  );
});
