/** A deploy turns encryption on while a real node that cannot decrypt has the same handlers. */
import { randomBytes } from 'node:crypto';
import { beforeAll, describe, expect, it } from '@jest/globals';
import type { INestApplicationContext } from '@nestjs/common';
import { JobScheduler, RatchetEncryption, RecurringScheduler } from 'nestjs-ratchet';
import { hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { until } from '../support/until.js';
import { begun, ChaosFixture } from './chaos-fixture.js';
import { CIPHERTEXT, Echo, EncryptedFleet, Failing, Go, receivedBy, Waiting } from './encrypted-fleet.js';
import { bundleRelease, compileLibrary, type WorkerProcess } from './worker-process.js';

const chaos = new ChaosFixture('encryption-deploy');
const encryption = { keys: { first: randomBytes(32).toString('base64') } };
const REJECTED = /Node "old" .* may not start, because the jobs in this database are encrypted/;
const statusOf = (app: INestApplicationContext) => app.get(RatchetEncryption).status();

/** Writes the text into a payload, a signal and a schedule, and into a job that fails. */
async function writeEveryKind(app: INestApplicationContext, text: string): Promise<void> {
  const scheduler = app.get(JobScheduler);
  await scheduler.enqueue(Echo, `${text} payload`, { metadata: { text } });
  await scheduler.enqueue(Failing, `${text} failure`);
  const { id } = await scheduler.enqueue(Waiting, text);
  await scheduler.signal(Go, `${text} signal`, { key: id });
  const schedule = { id: randomBytes(4).toString('hex'), expression: { every: '1s' } } as const;
  await app.get(RecurringScheduler).create({ ...schedule, job: Echo, payload: `${text} schedule` });
}

function receiveEveryKind(text: string, ...workers: WorkerProcess[]): Promise<void> {
  const values = [`${text} payload`, `failed for ${text} failure`, `${text} signal`, `${text} schedule`];
  return until(() => values.every((value) => receivedBy(...workers).some((each) => each.includes(value))));
}

async function isStoredPlain(text: string): Promise<boolean> {
  const rows = await chaos.database.query('select from ratchet.jobs j where strpos(j::text, $1) > 0', [text]);
  return rows.length > 0;
}

(hasRelease(LAST_RELEASE) ? describe : describe.skip)('a deploy that turns encryption on', () => {
  const fleet = new EncryptedFleet(chaos);
  let oldRelease: string;
  beforeAll(() => {
    oldRelease = bundleRelease(LAST_RELEASE, 'encryption').library;
  }, 60_000);

  /** A client tries to start encryption during its boot. */
  async function expectPlainWrites(text: string): Promise<INestApplicationContext> {
    const client = await fleet.client(encryption);
    expect(statusOf(client)).toMatchObject({ writes: 'waiting', waitingFor: ['old'] });
    await client.get(JobScheduler).enqueue(Echo, text);
    expect(await isStoredPlain(text)).toBe(true);
    return client;
  }

  it('writes plain values while a node of the last release without the option is registered, and never gives that node ciphertext', async () => {
    const killed = fleet.start('old', {}, oldRelease);
    await killed.ready();
    await killed.end();
    await expectPlainWrites('while killed');

    const old = fleet.start('old', {}, oldRelease);
    await old.ready();
    await writeEveryKind(await expectPlainWrites('while running'), 'early');
    await receiveEveryKind('early', old);
    old.kill('SIGSTOP');
    await expectPlainWrites('while frozen');

    // The new node declares the frozen node dead, and then starts encryption.
    const first = fleet.start('new', { encryption });
    await chaos.sees('select from ratchet.data_key');
    first.kill('SIGTERM');
    await first.exited;
    await writeEveryKind(await fleet.client(encryption), 'late');
    old.kill('SIGCONT');
    const restarts = ['auto', 'off'].map((migrations) => fleet.start('old', { migrations }, oldRelease));
    for (const restart of restarts) {
      expect(await restart.exited).toMatchObject({ code: 1 });
      await until(() => restart.log.some((line) => /jobs in this database are encrypted/.test(line)));
    }
    await until(() => old.log.some((line) => REJECTED.test(line)));

    await receiveEveryKind('late', fleet.start('new', { encryption }));
    expect(await isStoredPlain('late ')).toBe(false);
    expect(receivedBy(...chaos.workers).filter((values) => CIPHERTEXT.test(values))).toEqual([]);
  }, 90_000);

  it('waits for a node of this release without the option, and then rejects every process without it', async () => {
    const old = fleet.start('old', {});
    await old.ready();
    const node = fleet.start('new', { encryption });
    await node.ready();
    await writeEveryKind(await expectPlainWrites('beside'), 'early');
    await receiveEveryKind('early', old, node);
    old.kill('SIGTERM');
    await chaos.sees('select from ratchet.data_key');

    const restart = fleet.start('old', {});
    await expect(fleet.client(undefined)).rejects.toThrow(
      /encryption.* is missing, but the jobs .* are encrypted/,
    );
    expect(await restart.exited).toMatchObject({ code: 1 });
    await until(() => restart.log.some((line) => /jobs in this database are encrypted/.test(line)));
    expect(receivedBy(...chaos.workers).filter((values) => CIPHERTEXT.test(values))).toEqual([]);
  }, 90_000);

  it('waits while a node that was declared dead can still claim jobs, because its rescue has not finished', async () => {
    const old = fleet.start('old', { heartbeat: { interval: '10m', grace: '1h' } }, oldRelease);
    await chaos.sees(`select from ratchet.bucket where status = 'active'`);
    await old.ready();
    // A heartbeat would tell the node that it is dead, and a node also sends some outside its interval. So all of them fail.
    await chaos.database.query(`
      create function refuse_beat() returns trigger language plpgsql as $$ begin raise 'no heartbeat'; end $$;
      create trigger refuse_beat before update on ratchet.node execute function refuse_beat()`);
    // A rescue first deletes the node, and closes the node's buckets in later transactions.
    await chaos.database.query('delete from ratchet.node');
    const client = await fleet.client(encryption);
    const { id } = await client.get(JobScheduler).enqueue(Echo, 'secret');
    expect((await old.until(begun(id))).answer).not.toMatch(CIPHERTEXT);
    await old.end();
    await chaos.database.query('drop function refuse_beat cascade');
    fleet.start('new', { encryption });
    await chaos.sees('select from ratchet.data_key');
  }, 90_000);

  it('encrypts beside a node without the option if the check of nodes is removed', async () => {
    const unchecked = compileLibrary('encryption-unchecked', [
      { file: 'encryption/key-ring.ts', from: 'feature && !feature.isActive', to: 'false' },
    ]);
    await fleet.start('old', {}, oldRelease).ready();
    await fleet.start('client', { encryption, worker: false }, unchecked).ready();
    await (await fleet.client(encryption)).get(JobScheduler).enqueue(Echo, 'too early');
    expect(await isStoredPlain('too early')).toBe(false);
  }, 90_000);
});
