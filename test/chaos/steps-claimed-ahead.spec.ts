import { expect, it } from '@jest/globals';
import { ChaosFixture, FULL_BUFFER, SOON } from './chaos-fixture.js';
import { createEffects } from './steps-checker.js';

/**
 * Covers the one kind of execution that may have no record: a job that was claimed ahead and canceled before its first
 * step.
 */
const chaos = new ChaosFixture('steps-claimed-ahead', [FULL_BUFFER]);

it('a cancel records the execution of a job that was claimed ahead only if the job has recorded a step', async () => {
  await createEffects(chaos.database);
  const enqueue = async (name: string, payload = {}) =>
    (await chaos.scheduler.enqueueNamed(name, payload)).id;
  const start = (concurrency: number) =>
    chaos.start({ ...SOON, concurrency }, 'node', { script: './steps-worker.mjs' });
  const hanging = (compensates: boolean) => ({
    parts: [
      { kind: 'step', name: 'first', compensates, transactional: true, backoffMs: 5 },
      { kind: 'step', name: 'hangs', ms: 600_000, backoffMs: 5 },
    ],
  });
  // One claim takes them all. The first four get the slots, and three of these make room.
  const inSlot = await enqueue('chaos.flow', hanging(true));
  const brief = await Promise.all([1, 2, 3].map(() => enqueue('chaos.flow', { parts: [] })));
  const ahead = await enqueue('chaos.flow', hanging(false));
  const aheadAndOwed = await enqueue('chaos.flow', hanging(true));
  const unseen = await enqueue('chaos.flow', { parts: hanging(false).parts.slice(1) });
  const hung = [inSlot, ahead, aheadAndOwed, unseen];
  const node = start(4);
  await chaos.sees('select from side_effect', 3);
  await chaos.sees(`select from side where job = '${unseen}'`);
  await chaos.ended(brief);
  for (const id of hung) await chaos.scheduler.cancel(id);
  await node.end();
  start(3);
  await chaos.ended(hung);

  const outcomes = async (id: string) => (await chaos.scheduler.executions(id)).map(({ outcome }) => outcome);
  expect(await Promise.all(hung.map(outcomes))).toEqual([
    ['canceled', 'undone'],
    ['canceled'],
    ['canceled', 'undone'],
    [],
  ]);
  const undone = await chaos.database.query(
    `select job from side_effect where step = '@undo first' order by job`,
  );
  expect(undone).toEqual([{ job: inSlot }, { job: aheadAndOwed }]);
  expect(await chaos.judge([...hung, ...brief])).toEqual([]);

  // The database knew of this one, so its record is not excused.
  await chaos.database.query(`delete from ratchet.execution where job_id = $1 and outcome = 'canceled'`, [
    inSlot,
  ]);
  expect(await chaos.judge(hung)).toContainEqual(
    expect.objectContaining({ rule: 'every execution has a record' }),
  );
}, 60_000);
