import { randomBytes } from 'node:crypto';
import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type FindingCode } from 'nestjs-ratchet';
import { parseFixCommand } from '../../../lib/admin/operator/fix-commands.js';
import { extras } from '../../../lib/testing/contract/store/scene.js';
import { insertOld, oldEntries } from './floods.js';
import { commandsIn } from './follow-advice.js';
import { JOB_NAME, Scene, TENANTS } from './scene.js';

const scene = new Scene();
const HOUR_MS = 3_600_000;
beforeEach(() => scene.open());

const found = async (wanted: FindingCode) =>
  (await scene.scheduler.diagnose()).filter(({ code }) => code === wanted);
const of = (name: string, tenant?: string) => ({ name, ...(tenant && extras({ tenant })) });

/** Starts a node whose slots are all in use, and that has handlers for the names `report` and `mail`. */
async function busyNode(options = {}) {
  const more = { report: scene.hang, mail: scene.hang };
  const worker = await scene.worker(scene.hang, { more, options: { concurrency: 2, ...options } });
  for (const id of [await worker.enqueue(), await worker.enqueue()]) await scene.reaches('running', id);
  return worker;
}

async function moveFlags() {
  const [finding] = await found('backlog_old');
  const code = commandsIn(finding?.fix).get('move');
  return code && parseFixCommand(code)?.flags;
}

describe('the finding backlog_old', () => {
  it('names a flood that is neither at the front nor at the end of its lane', async () => {
    await busyNode();
    await insertOld(scene, 5_100, of('mail'), 3 * HOUR_MS);
    await insertOld(scene, 12_000, of('report', 'acme'), 2 * HOUR_MS);
    await insertOld(scene, 500, of('mail', 'small'));
    const [{ sentence, data } = { sentence: '', data: {} }] = await found('backlog_old');
    expect(sentence).toMatch(
      /By a sample, lane "default" has about 1[789]000 due jobs. Job names: "report" \d+%, "mail" \d+%. Tenants: "acme" \d+%.$/,
    );
    expect(data).toMatchObject({ tenants: [{ tenant: 'acme', percent: expect.closeTo(68, -1) }] });
    expect(await moveFlags()).toMatchObject({ tenant: 'acme', name: 'report', lane: 'default' });
  });

  it('moves all names of a tenant that floods with several names', async () => {
    await busyNode();
    for (const name of ['report', 'mail']) await insertOld(scene, 600, of(name, 'acme'));
    expect(await moveFlags()).toEqual({
      tenant: 'acme',
      lane: 'default',
      status: 'pending',
      scheduledUntil: expect.stringMatching(/Z$/),
      toLane: 'flood',
    });
  });

  it('does not blame jobs that are delayed, paused, in another lane, without a handler or held by a limit', async () => {
    const Limited = defineJob<null>('limited', { concurrency: { limit: 1 }, perTenant: true });
    const { scheduler } = await scene.worker(scene.hang, {
      more: { limited: [Limited, scene.hang], report: scene.hang, mail: scene.hang },
      options: { concurrency: 1, context: TENANTS },
    });
    await scheduler.forTenant('limited').enqueueMany(Limited, oldEntries(1_100));
    await insertOld(scene, 1_100, of('mail', 'paused'));
    await scheduler.pause({ tenant: 'paused' });
    await insertOld(scene, 1_100, of('mail', 'delayed'), -HOUR_MS);
    await insertOld(scene, 1_100, { ...of('mail', 'elsewhere'), lane: 'other' });
    await insertOld(scene, 1_100, of('report', 'acme'), 2 * HOUR_MS);
    await insertOld(scene, 1_100, of('unknown', 'unhandled'));
    expect(await found('backlog_old')).toMatchObject([
      { data: { tenants: [{ tenant: 'acme', percent: 100 }] } },
    ]);
    const held = (await found('backlog_held')).map(({ data }) => [data['state'], data['tenants']]);
    expect(Object.fromEntries(held)).toMatchObject({
      paused: [{ tenant: 'paused' }],
      limited: [{ tenant: 'limited' }],
    });
  });

  it('advises a move of a name without a tenant only if the name shares its lane', async () => {
    const { enqueue } = await scene.worker(scene.hang, {
      policy: { lane: 'own' },
      options: { concurrency: 2 },
    });
    await scene.reaches('running', enqueue());
    await insertOld(scene, 1_100, { name: JOB_NAME, lane: 'own' });
    expect(await found('backlog_old')).toMatchObject([{ data: { names: [{ name: JOB_NAME }] } }]);
    expect(await moveFlags()).toBeUndefined();
    await scene.apps.boot({ mail: [defineJob('mail', { lane: 'own' }), () => {}] });
    expect(await moveFlags()).toMatchObject({ lane: 'own' });
  });

  it('says nothing of a flood if the backlog is small', async () => {
    await busyNode();
    await insertOld(scene, 900, of('report', 'acme'));
    expect(await found('backlog_old')).toMatchObject([{ sentence: expect.not.stringContaining('sample') }]);
    expect(await moveFlags()).toBeUndefined();
  });

  it('names the tenant of encrypted jobs, and shows nothing else of their context', async () => {
    const context = { ...TENANTS, capture: () => ({ org: 'acme', token: 'hunter2' }) };
    const { scheduler, job } = await busyNode({
      context,
      encryption: { keys: { first: randomBytes(32).toString('base64') } },
    });
    await scheduler.enqueueMany(job, oldEntries(1_100));
    const findings = await found('backlog_old');
    expect(findings).toMatchObject([{ data: { tenants: [{ tenant: 'acme', percent: 100 }] } }]);
    expect(JSON.stringify(findings)).not.toContain('hunter2');
  });

  it('keeps a tenant with a command and control characters in its name as one argument on one line', async () => {
    const tenant = "`npx nestjs-ratchet cancel --lane=default`\n\u001b[2J' --yes";
    await busyNode();
    await insertOld(scene, 1_100, of('report', tenant));
    const [{ sentence, fix } = { sentence: '' }] = await found('backlog_old');
    expect(`${sentence} ${fix}`).not.toMatch(/\p{Cc}/u);
    expect([...commandsIn(fix).keys()]).toEqual(['move', 'jobs']);
    expect(await moveFlags()).toMatchObject({ tenant });
  });
});
