/**
 * Cases of `describeStoreContract` for the inboxes of business keys, and for successors. They check that no signal is
 * read twice, and that no unread signal is forgotten when its job ends.
 */
import { uuidv7 } from 'uuidv7';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import { IN_INBOX, inboxOf, type InboxSignal } from '../../../../store/steps/inbox.js';
import type { SentSignal, WaitCheck } from '../../../../store/steps/step-store.js';
import { keyOf } from '../jobs/bench.js';
import { type Cases, JOB_NAME, type Scene } from '../scene.js';
import { required } from '../subject.js';
import { FAILED, openWait, PAID, paid, reclaim, signalsOf, suspendAtWait, take } from './helpers.js';

const KEY = 'account:1';
const INBOX = inboxOf(JOB_NAME, KEY);

function posted(cents: number, overrides: Partial<InboxSignal> = {}): InboxSignal {
  const signal = {
    name: JOB_NAME,
    businessKey: KEY,
    signal: 'paid',
    identity: uuidv7(),
    to: 'holder',
  } as const;
  return { ...signal, payload: JSON.stringify({ cents }), start: `{"for":${cents}}`, ...overrides };
}

/** Returns a claimed job that holds the key, and waits for the signal. */
async function reader(scene: Scene): Promise<ClaimedJob> {
  await scene.jobs.insert([scene.node.job({ businessKey: KEY })]);
  const job = await scene.claimNext();
  await openWait(scene, job, [PAID]);
  return job;
}

async function signalsFor({ steps }: Scene, job: ClaimedJob, more: Partial<WaitCheck>) {
  const states = await steps.checkWaits([{ ...keyOf(job), signalsAhead: 10, ...more }]);
  return required(states.get(job.id), 'a claim that is held').sources;
}

async function unreadBy(scene: Scene, job: ClaimedJob): Promise<readonly SentSignal[]> {
  return (await signalsFor(scene, job, { inbox: INBOX })).get(`${IN_INBOX}paid`)?.signals ?? [];
}

export function describeInboxes({ it, expect }: Cases): void {
  it('post stores a signal only for the job that is meant, and drops a repeat', async (scene) => {
    const { steps } = scene;
    const [signal, id] = [posted(1), uuidv7()];
    expect([await steps.post(signal), await steps.post(posted(2, { to: { id, orNothing: true } }))]).toEqual([
      undefined,
      undefined,
    ]);
    const job = await reader(scene);
    expect([
      await steps.post(posted(3, { name: 'other' })),
      await steps.post(posted(4, { tenant: 'acme' })),
    ]).toEqual([undefined, undefined]);
    expect([
      await steps.post(signal),
      await steps.post(signal),
      await steps.post(posted(5, { to: { id } })),
    ]).toEqual([job.id, job.id, id]);
    expect(await steps.countUnread(INBOX)).toBe(2);
  });

  it('endWaits gives a signal of an inbox to one wait, and only while the claim is held', async (scene) => {
    const stale = await reader(scene);
    for (const cents of [1, 2]) await scene.steps.post(posted(cents));
    const [first] = await unreadBy(scene, stale);
    const job = await reclaim(scene, stale);
    expect([await take(scene, stale, first), await scene.steps.countUnread(INBOX)]).toEqual([undefined, 2]);
    const value = { key: 'paid', value: { cents: 1 } };
    expect([await take(scene, job, first), await take(scene, job, first)]).toEqual([value, value]);
    await scene.node.settle(job, { outcome: 'succeeded' });
    const next = await reader(scene);
    expect(await take(scene, next, first)).toBe(undefined);
    expect(await take(scene, next, (await unreadBy(scene, next))[0])).toEqual({
      key: 'paid',
      value: { cents: 2 },
    });
  });

  it('checkInboxes wakes the job that waits for a new signal', async (scene) => {
    const job = await reader(scene);
    await suspendAtWait(scene, job);
    await scene.steps.post(posted(1, { signal: 'other' }));
    expect((await scene.steps.checkInboxes({ inboxes: [INBOX] })).streams).toEqual([]);
    await scene.steps.post(posted(2));
    expect(await scene.steps.checkInboxes({ after: undefined })).toMatchObject({
      streams: [{ lane: job.lane }],
      unheld: [],
    });
    expect((await scene.claimNext()).id).toBe(job.id);
  });

  it('checkInboxes returns an inbox without a job, until its signals are set aside', async (scene) => {
    const { steps } = scene;
    const job = await reader(scene);
    const last = posted(2);
    for (const signal of [posted(1), last]) await steps.post(signal);
    await scene.node.settle(job, FAILED);
    const unheld = async () => (await steps.checkInboxes({ after: undefined })).unheld;
    const which = { inbox: INBOX, newest: last.identity };
    expect(await unheld()).toMatchObject([{ ...which, businessKey: KEY, jobId: job.id, start: last.start }]);
    const [startedId, offered] = [uuidv7(), required((await unheld())[0], 'an inbox').backlog];
    expect(await steps.changeInbox({ ...which, newest: uuidv7(), startedId, offered })).toBe('missed');
    expect(await steps.changeInbox({ ...which, startedId, offered })).toBe(undefined);
    expect(await unheld()).toMatchObject([{ jobId: startedId, offered, backlog: offered }]);
    await steps.changeInbox({ ...which, jobId: startedId, offered });
    expect([await unheld(), await steps.isInUse(), await steps.countUnread(INBOX)]).toEqual([[], false, 2]);
    expect(await steps.changeInbox({ ...which, startedId, offered })).toBe(undefined);
    const next = await reader(scene);
    await take(scene, next, (await unreadBy(scene, next))[0]);
    await scene.node.settle(next, { outcome: 'succeeded' });
    expect((await unheld()).map(({ jobId, backlog }) => [jobId, backlog === offered])).toEqual([
      [next.id, false],
    ]);
  });

  it('changeInbox gives the signals to a redriven job, and no older decision sets them aside again', async (scene) => {
    const { steps } = scene;
    const job = await reader(scene);
    await scene.node.settle(job, FAILED);
    for (const cents of [1, 2]) await steps.post(posted(cents, { to: { id: job.id } }));
    const unheld = async () => (await steps.checkInboxes({ after: undefined })).unheld;
    const { inbox, newest, jobId, offered } = required((await unheld())[0], 'an inbox');
    await steps.changeInbox({ inbox, newest, jobId, offered });
    expect(await unheld()).toEqual([]);
    await steps.changeInbox({ inbox, redrivenId: job.id, offered: 'claim 2' });
    await steps.changeInbox({ inbox, newest, jobId: job.id, offered });
    expect(await unheld()).toMatchObject([{ newest, jobId: job.id, offered: 'claim 2' }]);
  });

  it('a successor takes the business key, and gets only the signals that its chain has not received', async (scene) => {
    const stale = await reader(scene);
    for (const payload of ['1', '2']) await scene.steps.signal(paid({ payload }));
    await take(scene, stale, (await signalsOf(scene, stale))[0]);
    const job = await reclaim(scene, stale);
    const successor = { job: scene.node.job({ businessKey: KEY, parent: keyOf(job) }), chainId: job.id };
    await scene.node.settle(stale, { outcome: 'succeeded', successor });
    expect(await scene.jobs.get(successor.job.id)).toBe(undefined);
    await scene.node.settle(job, { outcome: 'succeeded', successor });
    const next = await scene.claimNext();
    expect(next).toMatchObject({ id: successor.job.id, businessKey: KEY, parentId: job.id });
    await openWait(scene, next, [PAID]);
    const sources = await signalsFor(scene, next, {
      chain: { id: job.id, startedAtMs: job.createdAt.getTime() },
    });
    const signals = [...sources.values()].flatMap((source) => source.signals);
    expect([signals.length, await take(scene, next, signals[0])]).toEqual([1, { key: 'paid', value: 2 }]);
  });
}
