/** The cases for a flood that is an hour old, so that its jobs have gained priority. */
import { expect } from '@jest/globals';
import type { JobPolicy } from 'nestjs-ratchet';
import type { NewJob } from '../../../lib/store/jobs/new-job.js';
import { connectionOf, type Options } from '../../support/handler-app.js';
import { newJob } from '../../support/store.js';
import { nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import type { AdviceCase } from './follow-advice.js';
import { JOB_NAME, type Scene, TENANTS } from './scene.js';
import { LANE, TENANT } from './situations.js';

const HOUR_MS = 3_600_000;
const FLOOD_SIZE = 1_200;

export const oldEntries = (length: number) =>
  Array.from({ length }, () => ({ payload: null, options: { runAt: new Date(nowMs() - HOUR_MS) } }));

export async function insertOld(scene: Scene, length: number, job: Partial<NewJob>, ageMs = HOUR_MS) {
  const runAt = new Date(nowMs() - ageMs);
  await connectionOf(scene.client).jobs.insert(Array.from({ length }, () => newJob({ runAt, ...job })));
}

interface Flood {
  readonly of: string;
  readonly hasTenant?: false;
  readonly policy?: JobPolicy<never>;
  readonly options?: Options;
  /** A part of the advice, and the options that a user who follows that part deploys before the command. */
  readonly first?: readonly [advice: string, options: Options];
}

const FLOODS: Flood[] = [
  { of: "one tenant's flood" },
  { of: 'a flood without a tenant', hasTenant: false },
  { of: 'a flood whose limit is larger than the node', policy: { concurrency: 50 } },
  {
    of: 'a flood on a node with serveLanes',
    options: { serveLanes: [LANE], lanes: { [LANE]: {} } },
    first: [
      'If your nodes set `serveLanes`, add "flood"',
      { serveLanes: [LANE, 'flood'], lanes: { [LANE]: {} } },
    ],
  },
  {
    of: 'a flood on a node that reserves half of its slots',
    options: { lanes: { payments: { reserved: 2 } } },
    first: [
      'first deploy your nodes with the lane "flood"',
      { lanes: { payments: { reserved: 2 }, flood: {} } },
    ],
  },
];

export const floods = FLOODS.map(({ of, hasTenant = true, policy, options, first }): AdviceCase => ({
  of,
  run: 'move',
  asksForYes: true,
  data: {
    names: [{ name: JOB_NAME, percent: 100 }],
    tenants: hasTenant ? [{ tenant: TENANT, percent: 100 }] : [],
  },
  async arrange(scene) {
    // At this pace, the flood would fill all slots for two minutes.
    let paceMs = 400;
    const handler = () => sleep(paceMs);
    const boot = (more?: Options) =>
      scene.worker(handler, {
        policy: { lane: LANE, ...policy },
        options: { concurrency: 4, fallbackAfter: '1s', context: TENANTS, ...options, ...more },
        more: { other: () => {} },
      });
    const { app, scheduler, job } = await boot();
    await (hasTenant ? scheduler.forTenant(TENANT) : scheduler).enqueueMany(job, oldEntries(FLOOD_SIZE));
    // A job of the flood's name must start too, if it belongs to another tenant.
    await scene.open({ context: TENANTS });
    const enqueueOther = () =>
      scene.scheduler.forTenant('small').enqueueNamed(hasTenant ? JOB_NAME : 'other', null, { lane: LANE });
    const before = await enqueueOther();
    const left = () => scene.scheduler.count({ lane: 'flood', status: ['pending', 'waiting', 'running'] });
    return {
      shows: [],
      async fixCause() {
        expect((await scene.scheduler.get(before.id))?.executions).toBe(0);
        if (!first) return;
        expect((await scene.scheduler.diagnose()).map(({ fix }) => fix).join()).toContain(first[0]);
        await app.close();
        await boot(first[1]);
      },
      async afterwards() {
        await before.result();
        await until(() => scene.scheduler.count({ lane: 'flood', status: 'running' }), 10_000);
        await (await enqueueOther()).result();
        expect(await left()).toBeGreaterThan(FLOOD_SIZE / 2);
        expect(await scene.scheduler.get(before.id)).toMatchObject({ lane: LANE });
        expect((await scene.scheduler.diagnose()).map(({ fix }) => fix).join()).not.toContain('--to-lane');
        // The flood keeps running after the other jobs.
        const count = await left();
        paceMs = 0;
        await until(async () => (await left()) < count - 50, 10_000);
      },
    };
  },
}));
