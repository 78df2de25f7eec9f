import { expect, it } from '@jest/globals';
import { readAll, valuesAfter } from '../../behaviour/streams/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();

it('a role with only the documented grants writes, reads, forks and discards a stream', async () => {
  const { database } = apps;
  const role = `${database.name}_streams`;
  await (await apps.boot({}, { worker: false })).app.close();
  await database.query(`
    create role ${role} login password 'secret';
    grant usage on schema ratchet to ${role};
    grant select, insert, update, delete on all tables in schema ratchet to ${role};
    grant usage on all sequences in schema ratchet to ${role};
    grant execute on all functions in schema ratchet to ${role}`);
  const url = Object.assign(new URL(database.url), { username: role, password: 'secret' });
  const { app, scheduler } = await apps.boot(
    {
      async answer(_, ctx) {
        for (const name of ['one', 'two']) await ctx.step(name, () => ctx.emit(name));
      },
    },
    { connection: url.href, migrations: 'check' },
  );
  try {
    const job = await scheduler.enqueueNamed('answer');
    await job.result();
    for (const one of [job, await scheduler.fork(job.id, { from: 'two' })])
      expect(valuesAfter(await readAll(scheduler, one))).toEqual(['one', 'two']);
    expect(await database.query('select from pg_stat_activity where usename = $1', [role])).not.toEqual([]);
    await scheduler.discard({ name: 'answer', status: 'succeeded' });
    expect(await database.query('select from ratchet.stream')).toEqual([]);
  } finally {
    await app.close();
    await database.query(`drop owned by ${role}; drop role ${role}`);
  }
});
