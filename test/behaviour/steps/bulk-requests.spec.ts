/** Tests that a redrive, its preview and `removeTenant` ask the store about pages of jobs, and not about each job. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const storage = new AsyncLocalStorage<unknown>();
const PARENTS = 30;

/** A node's payload lists the payloads of its children. */
type Tree = readonly Tree[];
const Root = defineJob<Tree>('root');
const Branch = defineJob<Tree>('branch');

/** Fails one root for each tree, and then counts the requests of an app without a worker. */
async function failTrees(trees: readonly Tree[]) {
  const run = async (children: Tree, ctx: JobContext) => {
    if (children.length === 0) throw new UnrecoverableError('broken');
    await ctx.all('children', Branch, children);
  };
  const handlers = { root: [Root, run], branch: [Branch, run] } as const;
  const context = {
    capture: () => storage.getStore(),
    run: <T>(saved: unknown, _: unknown, next: () => T) => storage.run(saved, next),
    tenant: 'tenantId',
  };
  const worker = await apps.boot(handlers, { context });
  for (const [index, tree] of trees.entries())
    await worker.scheduler.forTenant('acme').enqueue(Root, tree, { businessKey: `key ${index}` });
  await until(async () => (await worker.scheduler.count({ name: Root, status: 'failed' })) === trees.length);
  await worker.app.close();

  const { app, scheduler } = await apps.boot(handlers, { context, worker: false });
  const { jobs, steps, reasons } = connectionOf(app);
  const reads = ['get', 'find', 'count', 'countControllable', 'countWorkflows', 'failedWorkflows'] as const;
  const spies = [
    ...[
      ...reads,
      'failedInBatches',
      'leftOutAmong',
      'progressOfBatches',
      'executions',
      'control',
      'discard',
    ].map((method) => jest.spyOn(jobs, method as 'get')),
    jest.spyOn(steps, 'closeBatch'),
    jest.spyOn(reasons, 'job'),
  ];
  const requests = () => spies.reduce((sum, spy) => sum + spy.mock.calls.length, 0);
  return { scheduler, jobs, requests };
}

const treesOf = (tree: Tree, length = PARENTS): Tree[] => Array.from({ length }, () => tree);

describe('a redrive of many parents', () => {
  it('and its preview need fewer requests than there are parents', async () => {
    const { scheduler, requests } = await failTrees(treesOf([[[]], []]));
    const counts = { matched: PARENTS, children: 3 * PARENTS };

    expect(await scheduler.redrive({ name: Root }, { preview: true })).toEqual(counts);
    expect(requests()).toBeLessThanOrEqual(12);
    expect(await scheduler.redrive({ name: Root })).toEqual({ ...counts, changed: PARENTS, aborted: false });
    expect(requests()).toBeLessThanOrEqual(26);
    expect(await scheduler.count({ status: 'failed' })).toBe(0);
  });

  it('leaves only those children alone whose parents have a business key that is in use', async () => {
    const { scheduler, requests } = await failTrees(treesOf([[]]));
    for (let index = 0; index < PARENTS; index += 2)
      await scheduler.forTenant('acme').enqueue(Root, [], { businessKey: `key ${index}` });
    await scheduler.forTenant('other').enqueue(Root, [], { businessKey: 'key 1' });

    expect(await scheduler.redrive({ name: Root })).toMatchObject({
      changed: PARENTS / 2,
      children: PARENTS / 2,
    });
    expect(requests()).toBeLessThanOrEqual(12);
  });

  it('redrives each generation before the next, whether its batches are large or small', async () => {
    const { scheduler, jobs } = await failTrees([[treesOf([], 101), [[]]], [[]]]);
    const counts = { matched: 2, children: 105 };

    expect(await scheduler.redrive({ name: Root }, { preview: true })).toEqual(counts);
    expect(await scheduler.redrive({ status: 'failed' }, { preview: true })).toEqual({ matched: 107 });
    expect(await scheduler.redrive({ name: Root })).toMatchObject(counts);
    const results = jest
      .spyOn(jobs, 'control')
      .mock.results.map(({ value }) => value as ReturnType<typeof jobs.control>);
    expect((await Promise.all(results)).map(({ changed }) => changed.length)).toEqual([101, 2, 2, 2]);
  });
});

describe('a preview', () => {
  it("rejects with the signal's reason, and sends no further request, when the signal aborts", async () => {
    const { scheduler, jobs, requests } = await failTrees([[[]]]);
    const controller = new AbortController();
    const options = { preview: true, signal: controller.signal } as const;
    jest.spyOn(jobs, 'countWorkflows').mockImplementationOnce(() => {
      controller.abort(new Error('enough'));
      return Promise.resolve({});
    });

    await expect(scheduler.redrive({ name: Root }, options)).rejects.toThrow('enough');
    await expect(scheduler.cancel({ name: Root }, options)).rejects.toThrow('enough');
    await expect(scheduler.discard({ name: Root }, options)).rejects.toThrow('enough');
    expect(requests()).toBe(2);
  });
});

describe('removeTenant', () => {
  it('needs fewer requests than the tenant has failed parents', async () => {
    const { scheduler, requests } = await failTrees(treesOf([[]]));

    expect(await scheduler.removeTenant('acme')).toMatchObject({ jobs: 2 * PARENTS, left: 0 });
    expect(requests()).toBeLessThanOrEqual(12);
  });
});
