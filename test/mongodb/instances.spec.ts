import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  Job,
  JobScheduler,
  RatchetInstances,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetMonitor,
} from 'nestjs-ratchet';
import { MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { whyNotReady } from '../../lib/health/health-rules.js';
import { at } from '../../lib/support/input/shapes.js';
import { Apps } from '../support/module/app.js';
import { deferred } from '../support/engine-node.js';
import { createFlakyNetwork, type FlakyNetwork } from '../support/flaky-network.js';
import { borrowDatabase, changeUrl, type MongoTestDatabase } from '../support/mongodb/database.js';
import { until } from '../support/until.js';

const Echo = defineJob<string, string>('echo');
const Bill = defineJob('bill', { instance: 'spare' });

class Handlers {
  readonly echoed: string[] = [];

  @Job(Echo)
  echo(text: string): string {
    this.echoed.push(text);
    return text;
  }

  @Job(Bill)
  bill(): string {
    return 'billed';
  }
}

const apps = new Apps();
let main: MongoTestDatabase;
let other: MongoTestDatabase;
/** Leads to the main database. */
let network: FlakyNetwork;

beforeEach(async () => {
  [main, other] = [await borrowDatabase(), await borrowDatabase()];
  const { primary } = await main.db.command({ hello: 1 });
  network = await createFlakyNetwork(
    changeUrl(main.url, { hosts: primary as string, directConnection: 'true' }),
  );
});

afterEach(async () => {
  jest.restoreAllMocks();
  network.restore();
  await apps.closeAll();
  await Promise.all([network.close(), main.release(), other.release()]);
});

async function boot(
  options: Partial<RatchetModuleOptions> = {},
  spareStore = mongoStore({ url: other.url }),
) {
  const imports = [
    RatchetModule.forRoot({ store: mongoStore({ url: network.url }), ...options }),
    RatchetModule.forRoot({ name: 'spare', store: spareStore }),
  ];
  const app = await apps.boot({ imports, providers: [Handlers] });
  return { app, scheduler: app.get(JobScheduler), spare: app.get(RatchetInstances).get('spare').scheduler };
}

const namesIn = ({ db }: MongoTestDatabase) => db.collection('ratchet.job').distinct('name');

describe('named instances on MongoDB', () => {
  it('keep their jobs in their own databases', async () => {
    const { scheduler, spare } = await boot();
    const jobs = [await scheduler.enqueue(Echo, 'a'), await spare.enqueue(Bill, undefined)];
    expect(await Promise.all(jobs.map((job) => job.result()))).toEqual(['a', 'billed']);
    expect([await namesIn(main), await namesIn(other)]).toEqual([['echo'], ['bill']]);
  });

  it('cannot share collections, even through different URLs', async () => {
    await expect(boot({}, mongoStore({ url: main.url }))).rejects.toThrow(
      'use the same database and the same schema',
    );
  });
});

describe("a failed boot closes Ratchet's own clients, so that the process can exit,", () => {
  /** Resolves when the boot has failed, and every client that it has connected is closed. */
  async function expectCleanFailure(start: () => Promise<unknown>, code: string): Promise<void> {
    const { contexts: clients } = jest.spyOn(MongoClient.prototype, 'connect').mock;
    await expect(start()).rejects.toMatchObject({ code });
    await until(() => clients.length > 0 && clients.every((client) => !at(client, 'topology')));
  }

  it('when another instance cannot open its store', () =>
    expectCleanFailure(() => boot({ schema: 'missing', migrations: 'check' }), 'SCHEMA_OLDER'));

  it('when another instance fails while this instance is still connecting', () =>
    expectCleanFailure(async () => {
      const connecting = deferred();
      jest.spyOn(MongoClient.prototype, 'connect').mockImplementationOnce(function (this: MongoClient) {
        connecting.resolve();
        return this.connect();
      });
      await boot({}, { connect: () => connecting.promise.then(() => ({}) as never) });
    }, 'INVALID_OPTION'));

  it('when a transactional handler has no client', () => {
    class Transactional {
      @Job(Echo, { transactional: true })
      echo(text: string): string {
        return text;
      }
    }
    const module = RatchetModule.forRoot({ store: mongoStore({ url: main.url }) });
    const start = () => apps.boot({ imports: [module], providers: [Transactional] });
    return expectCleanFailure(start, 'TRANSACTIONAL_NEEDS_DATA_SOURCE');
  });
});

describe('a MongoDB instance whose spare is on MongoDB too', () => {
  const spool = { instance: 'spare', after: 500 };

  it('boots during an outage, and runs its spooled job when the database is back', async () => {
    network.refuse();
    const store = mongoStore({ url: changeUrl(network.url, { serverSelectionTimeoutMS: '1000' }) });
    const { app, scheduler, spare } = await boot({ store, spool, startup: { onDatabaseDown: 'continue' } });
    expect(whyNotReady(app.get(RatchetMonitor).snapshot())).toBeUndefined();
    const job = await scheduler.enqueue(Echo, 'early');
    expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'spooled', instance: 'spare' });
    network.restore();
    expect([job.spooled, await job.result()]).toEqual([true, 'early']);
    await until(async () => (await spare.count()) === 0);
    await until(() => app.get(RatchetMonitor).snapshot().coordinator.state === 'connected');
  });

  it('runs a spooled job once, although the driver sends its first insert after the outage', async () => {
    const { app, scheduler, spare } = await boot({ spool });
    network.refuse();
    const job = await scheduler.enqueue(Echo, 'held back');
    network.restore();
    expect([job.spooled, await job.result()]).toEqual([true, 'held back']);
    await until(async () => (await spare.count()) === 0);
    expect([app.get(Handlers).echoed, await scheduler.count()]).toEqual([['held back'], 1]);
  });
});
