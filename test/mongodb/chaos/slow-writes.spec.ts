/**
 * Calls of the app must give the right answer when writes are slow. The time limit of a write also ends its wait for the
 * secondaries, so a write that has timed out may well have been applied.
 */
import { EventEmitter, once } from 'node:events';
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { type INestApplicationContext, Injectable, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Collection, MongoClient } from 'mongodb';
import { defineJob, Job, type JobContext, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Scene } from '../../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../../lib/testing/contract/store/subject.js';
import { deferred } from '../../support/engine-node.js';
import { changeUrl } from '../../support/mongodb/database.js';
import { type MongoServers, startReplicaSet } from '../../support/mongodb/servers.mjs';
import { until } from '../../support/until.js';
import { runSingleJobs, SMALL_CLAIM } from '../single-jobs.js';

const Idle = defineJob<object>('idle');
const Busy = defineJob<object>('busy');
const steps = new EventEmitter();

@Injectable()
class Handlers {
  @Job(Busy)
  async busy(_payload: object, ctx: JobContext): Promise<void> {
    for (let number = 0; ; number += 1) {
      await ctx.step(`step ${String(number)}`, () => number);
      steps.emit('recorded');
    }
  }
}

let replicaSet: MongoServers;
let client: MongoClient;
let app: INestApplicationContext;

beforeAll(async () => {
  replicaSet = await startReplicaSet({ members: 2 });
  client = await MongoClient.connect(changeUrl(replicaSet.url, { database: 'app' }), {
    monitorCommands: true,
  });
}, 120_000);
afterEach(async () => {
  jest.restoreAllMocks();
  await Promise.all(replicaSet.members.map((member) => member.resumeReplication()));
  await app.close();
});
afterAll(async () => {
  await client.close();
  await replicaSet.stop();
});

describe('while the replication lags', () => {
  it('an enqueue does not mistake its own job for the holder of its business key', async () => {
    const scheduler = await boot(false);
    const enqueue = () => scheduler.enqueue(Idle, {}, { businessKey: 'order-1' });
    const { id } = await withLag(enqueue, () => Promise.resolve());
    expect(await scheduler.get(id)).toMatchObject({ status: 'pending', businessKey: 'order-1' });
  }, 90_000);

  it('a small claim returns its job only after a majority has the claim', async () => {
    await boot(false);
    const opened = new OpenedSubject({ store: mongoStore({ client }) });
    const scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {});
    await runSingleJobs(scene);
    const { id } = await scene.node.inserted();
    const claim = async () => [(await scene.node.exchange(SMALL_CLAIM)).claimed, await scene.view({ id })];
    const whileLagging = async () => expect(await scene.view({ id })).toMatchObject({ status: 'pending' });
    expect(await withLag(claim, whileLagging).finally(() => opened.close())).toMatchObject([
      [{ id, executions: 1 }],
      { status: 'running' },
    ]);
  }, 90_000);

  it('a cancel reports its success although the job is written again before the cancel is confirmed', async () => {
    const scheduler = await boot(false);
    const { id } = await scheduler.enqueue(Idle, {});
    const jobs = client.db().collection<{ _id: string }>('ratchet.job', { writeConcern: { w: 1 } });
    const writeAgain = () => jobs.updateOne({ _id: id }, { $set: { revision: 'later' } });
    expect(await withLag(() => scheduler.cancel(id), writeAgain)).toBe(true);
    expect(await scheduler.get(id)).toMatchObject({ status: 'canceled' });
  }, 90_000);
});

it('a cancel succeeds although the job records a step between each read and write of the cancel', async () => {
  const scheduler = await boot(true);
  const { id } = await scheduler.enqueue(Busy, {});
  await once(steps, 'recorded');
  const { bulkWrite } = Collection.prototype as unknown as {
    bulkWrite: (...given: unknown[]) => Promise<never>;
  };
  let delayed = 0;
  jest.spyOn(Collection.prototype, 'bulkWrite').mockImplementation(async function (this: unknown, ...given) {
    if (JSON.stringify(given[0]).includes('"notice"')) {
      delayed += 1;
      // The first step may have been written before the cancel read the job.
      await once(steps, 'recorded');
      await once(steps, 'recorded');
    }
    return bulkWrite.apply(this, given);
  });
  expect(await scheduler.cancel(id)).toBe(true);
  expect(delayed).toBeGreaterThan(0);
  expect(await scheduler.get(id)).toMatchObject({ status: 'canceled' });
}, 90_000);

it('a claim, a lookup and a count see the last write of the old primary, which the new primary has yet to confirm', async () => {
  const scheduler = await boot(false);
  const opened = new OpenedSubject({ store: mongoStore({ client }) });
  const scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {});
  const running = await scheduler.count({ status: 'running' });
  const old = await replicaSet.primary();
  const next = replicaSet.members.find((member) => member !== old)!;
  // After a kill, the new primary's confirmed data is this old for a few milliseconds.
  const holdSnapshot = (mode: string) => next.command({ configureFailPoint: 'disableSnapshotting', mode });
  await holdSnapshot('alwaysOn');
  const { id } = await scene.node.inserted();
  const elected = deferred();
  const spy = jest.spyOn(Collection.prototype, 'bulkWrite');
  spy.mockImplementation(async function (this: Collection, ...given) {
    spy.mockRestore();
    const reply = await this.bulkWrite(...given);
    await replicaSet.stepDown();
    elected.resolve();
    return reply;
  });

  const claiming = scene.node.claim();
  await elected.promise;
  const reads = [claiming, scheduler.get(id), scheduler.count({ status: 'running' })];
  let answered = 0;
  const results = Promise.all(reads.map((read) => read.finally(() => (answered += 1))));
  await until(async () => {
    const waiting = await next.command({ currentOp: 1, 'command.$db': 'app', op: { $ne: 'getmore' } });
    return answered + (waiting['inprog'] as unknown[]).length >= reads.length;
  });
  await holdSnapshot('off');
  await scheduler.enqueue(Idle, {});
  expect(await results.finally(() => opened.close())).toMatchObject([
    [{ id }],
    { status: 'running' },
    running + 1,
  ]);
}, 90_000);

async function boot(worker: boolean): Promise<JobScheduler> {
  @Module({
    imports: [RatchetModule.forRoot({ store: mongoStore({ client }), worker })],
    providers: [Handlers],
  })
  class App {}
  app = await NestFactory.createApplicationContext(App, { logger: false, abortOnError: false });
  return app.get(JobScheduler);
}

/** Stops the replication until a write of `call` has timed out on it, and `meanwhile` has run. */
async function withLag<T>(call: () => Promise<T>, meanwhile: () => Promise<unknown>): Promise<T> {
  const primary = await replicaSet.primary();
  const secondary = replicaSet.members.find((member) => member !== primary)!;
  await secondary.stopReplication();
  let hasTimedOut = false;
  client.on('commandSucceeded', ({ reply }) => (hasTimedOut ||= 'writeConcernError' in (reply as object)));
  const catchUp = async (): Promise<void> => {
    await until(() => hasTimedOut);
    await meanwhile();
    await secondary.resumeReplication();
  };
  return (await Promise.all([call(), catchUp()]))[0];
}
