import { randomUUID } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { listen, Listen, send } from '../../behaviour/steps/listen.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();

describe('a job receives the signals sent after the enqueue call, and no earlier ones', () => {
  it('even if the insert has to wait for a connection', async () => {
    const { scheduler: busy } = await apps.boot({}, { worker: false });
    const { scheduler: other } = await apps.boot({}, { worker: false });
    await send(other, 1, 'before');
    const lock = await apps.database.connect();
    await lock.query('begin; lock table ratchet.step');
    const reads = Array.from({ length: 30 }, () => busy.steps(randomUUID()));
    const enqueuing = busy.enqueue(Listen, 1);
    await apps.database.query('select pg_sleep(0.2)');
    await send(other, 1, 'after');
    expect(await other.count()).toBe(0);
    await lock.end();
    await Promise.all([...reads, apps.boot({ listen: [Listen, listen] })]);
    expect(await (await enqueuing).result()).toBe('after');
  });
});
