/** Checks that a job does not read the signals again that it has received, and that this loses no signal. */
import { afterEach, beforeEach, expect, it, jest } from '@jest/globals';
import { type ClientSession } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { type ClaimedJob } from '../../lib/store/queue/exchange.js';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { SIGNAL_RETENTION_MS } from '../../lib/jobs/definition/steps.js';
import { SignalCursors } from '../../lib/stores/mongodb/steps/signal-cursors.js';
import { identityOf, type SignalDocument, topicOf } from '../../lib/stores/mongodb/steps/step-documents.js';
import { keyOf } from '../../lib/testing/contract/store/jobs/bench.js';
import { HOUR_MS, Scene } from '../../lib/testing/contract/store/scene.js';
import {
  openWait,
  PAID,
  paid,
  reclaim,
  signalsOf,
  step,
  waitsOf,
  write,
} from '../../lib/testing/contract/store/steps/helpers.js';
import { type OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';

const BRANCH = { ...PAID, sinceMs: HOUR_MS };

let database: MongoTestDatabase;
let scene: Scene;
let job: ClaimedJob;
let startMs: number;

beforeEach(async () => {
  database = await borrowDatabase();
  const connection = await mongoStore({ client: database.client }).connect(standaloneContext());
  scene = await Scene.begin({ opened: {} as OpenedSubject, connections: [], offsetMs: 0 }, connection, {
    id: 'first',
  });
  job = await scene.node.claimOne();
  startMs = Date.now() - HOUR_MS / 2;
  await openWait(scene, job, [BRANCH]);
});
afterEach(async () => {
  jest.restoreAllMocks();
  await scene.connection.close();
  await database.release();
});

const signals = () => database.db.collection<SignalDocument>('ratchet.signal');
const receivable = async () => (await signalsOf(scene, job)).map(({ ref }) => ref);

function signalAt(ms: number, _id: string, id = _id): SignalDocument {
  const signal = paid({ id });
  const topic = topicOf(signal.name, signal.key);
  return { ...signal, _id, topic, identity: identityOf(signal), at: new Date(startMs + ms) };
}

/** Lets the job receive one signal for each millisecond of this range. */
async function receive(fromMs: number, untilMs: number): Promise<void> {
  const sent = Array.from({ length: untilMs - fromMs }, (_, no) => signalAt(fromMs + no, `s${fromMs + no}`));
  await signals().insertMany(sent);
  const endings = sent.map(({ _id }) => ({ step: _id, branch: PAID.branch, signalRef: _id }));
  await scene.steps.endWaits([{ ...keyOf(job), endings }]);
  // This write moves the full log out of the job.
  await write(scene, job, { records: [step(`after ${untilMs}`, untilMs)] });
  expect(await receivable()).toEqual([]);
}

async function sendUncommitted(ms: number): Promise<ClientSession> {
  const session = database.client.startSession();
  session.startTransaction();
  await signals().insertOne(signalAt(ms, 'late'), { session });
  return session;
}

it.each([200, 1_200])(
  'a job that has received %i signals fetches few documents for the next one',
  async (count) => {
    const { db } = database;
    await receive(0, count - 100);
    await receive(count - 100, count);
    await signals().insertMany([signalAt(count, 'repeat', 's0'), signalAt(count, 'next')]);
    job = await reclaim(scene, job);
    await db.command({ profile: 2 });
    const found = await receivable().finally(() => db.command({ profile: 0 }));
    const log = db.collection<{ nreturned?: number; keysExamined: number }>('system.profile');
    const commands = await log.find({ ns: /\.(signal|step)$/ }).toArray();
    await log.drop();
    expect(found).toEqual(['next']);
    expect(commands.reduce((sum, { nreturned = 0 }) => sum + nreturned, 0)).toBeLessThan(10);
    expect(commands.reduce((sum, { keysExamined }) => sum + keysExamined, 0)).toBeLessThan(count + 20);
  },
);

it.each([-1, 50, 99])(
  'a signal of millisecond %i that commits after those of 0 to 99 is received next',
  async (ms) => {
    const session = await sendUncommitted(ms);
    await receive(0, 100);
    await session.commitTransaction();
    await signals().insertOne(signalAt(100, 'next'));
    expect(await receivable()).toEqual(['late', 'next']);
    expect(await receivable()).toEqual(['late', 'next']);
  },
);

it('a signal that commits late is received although retention has deleted another one', async () => {
  const session = await sendUncommitted(50);
  await receive(0, 100);
  await session.commitTransaction();
  scene.jobs.travel(SIGNAL_RETENTION_MS - HOUR_MS / 2);
  await signals().deleteOne({ _id: 's0' });
  expect(await receivable()).toEqual(['late']);
});

it('a job whose steps were deleted receives its signals from the start', async () => {
  await receive(0, 100);
  await database.db.collection('ratchet.step').deleteMany({});
  expect((await receivable())[0]).toBe('s0');
});

it('a check that finds a new signal also finds an earlier new signal of another name', async () => {
  await receive(0, 100);
  await openWait(scene, job, [{ ...BRANCH, signal: 'closed' }], 'end', 2);
  jest.spyOn(SignalCursors.prototype, 'isValid').mockImplementationOnce(async () => {
    await scene.steps.signal(paid());
    await scene.steps.signal(paid({ name: 'closed' }));
    return true;
  });
  expect((await waitsOf(scene, job)).sources.size).toBe(2);
});
