import { describe, expect, it } from '@jest/globals';
import { type BatchOptions, defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { aborted } from '../../behaviour/steps/flows.js';
import { Answered, bootFlow, failureOf, hasLeft } from '../../behaviour/steps/support.js';
import { type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';
import { cli } from '../../support/terminal.js';
import { testKey } from '../../support/encryption-key.js';

const apps = new PostgresApps();
const ratchet = (line: string | string[]) => cli(apps.database.url, line);
const out = async (line: string | string[]) => (await ratchet(line)).out;
const IN_AN_HOUR = { type: 'fixed', delay: '1h' } as const;

function fail(): never {
  throw new Error('cannot reach postgres://shop:hunter2@bank/books');
}

describe('the command line and steps', () => {
  it('shows which signal a job waits for, and sends the signal without logging its payload', async () => {
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('ask', () => 'private');
        return ctx.waitForSignal('answer', Answered.for('007'));
      },
      // It learns of nothing unless it is woken.
      { options: { poll: { burst: '1h', min: '1h', max: '1h', deepIdle: '1h' } } },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    const [listed, explained] = [await out('jobs'), await out(`explain ${job.id}`)];
    expect(listed).toMatch(/waiting .* signal "answered" \(key "007"\)/);
    expect(explained).toMatch(/Steps:\n.*\n.* step +ask +succeeded .*hidden without --config/);
    expect(explained).toMatch(/wait +answer +waiting +- +waits for signal "answered"/);
    expect(listed + explained).not.toMatch(/9999-\d\d-\d\dT|private/);

    expect(await out(`run-now ${job.id}`)).toContain('will still wait at step "answer"');
    expect(await out('signal answered --key 7')).toContain(
      'The signal has no payload. No job is waiting for this signal now',
    );
    expect((await ratchet('signal answered --key 007 --tenant a')).err).toContain('Leave out --tenant');
    const sent = await out('signal answered --key 007 --id e1 --payload {"by":"annabel"}');
    expect(sent).toContain('Sent signal "answered" for key "007", id "e1"');
    expect(sent).not.toContain('No job is waiting');
    expect(await job.result()).toEqual({ by: 'annabel' });
    const record = await out('status --json');
    expect(record).toContain('Sent signal');
    expect(record + (await out(`steps ${job.id} --json`))).not.toContain('annabel');
    expect(await out(`steps ${job.id} --limit 1`)).toMatch(
      /^\(1 earlier step not shown\)\n.*\n.*ended by signal/,
    );
  });

  it('shows the step that is running, also in its retry, and calls it unfinished after a shutdown', async () => {
    const { app, scheduler, start } = await bootFlow(
      apps,
      (ctx) =>
        Promise.all([
          ctx.step('render', ({ signal }) => aborted(signal)),
          ctx.step('upload', ({ signal, attempt }) => (attempt === 1 ? fail() : aborted(signal))),
        ]),
      { options: { drainTimeout: 50 } },
    );
    const { id } = await start();
    await until(async () => (await scheduler.steps(id)).some(({ name }) => name === 'render'));
    const steps = await out(`steps ${id}`);
    expect(steps).toMatch(/step +render +running/);
    expect(steps).toMatch(/step +upload +running .*1 failed attempt/);
    expect(steps).not.toContain('@running');
    expect(await out(`explain ${id}`)).toMatch(/Step "\w+" began .+ ago/);
    await app.close();
    expect(await out(`steps ${id}`)).toMatch(/step +render +unfinished/);
  });

  it('names the child of a call, and hides its result like that of a step', async () => {
    const Parse = defineJob<undefined, string>('parse');
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.call('first', Parse);
        await ctx.call('second', Parse, undefined, { delay: '1h' });
      },
      { more: { parse: [Parse, () => 'private'] } },
    );
    const job = await start();
    await until(async () => (await scheduler.count({ name: Parse })) === 2);
    await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
    const [first, second] = (await scheduler.steps(job.id)).flatMap(({ child }) => child?.id ?? []);
    const explained = await out(`explain ${job.id}`);
    expect(explained).toContain(`for its child job "parse" (${second})`);
    expect(explained).toMatch(new RegExp(`call +first +succeeded .* job "parse" ${first}; .*hidden without`));
    expect(explained + (await out(`steps ${job.id} --json`))).not.toContain('private');
  });

  it('reports that a canceled job is undone first, and shows the progress of the undo', async () => {
    const { scheduler, start } = await bootFlow(apps, async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: fail, backoff: IN_AN_HOUR, maxRetries: 3 });
      await ctx.sleep('cool off', '3d');
    });
    const job = await start();
    await hasLeft(scheduler, job);
    expect(await out(`cancel ${job.id}`)).toContain('steps will be undone first');
    await hasLeft(scheduler, job, 2);

    expect(await out('jobs')).toMatch(
      /waiting \(being undone\) .* a retry of the compensation of "charge" at 2/,
    );
    expect(await out(`explain ${job.id}`)).toContain(`run-now ${job.id}`);
    await out(`run-now ${job.id}`);
    await hasLeft(scheduler, job, 3);
    expect(await out(`cancel ${job.id}`)).toContain('is being undone');
    const steps = await out(`steps ${job.id}`);
    expect(await out('abandon --name flow')).toContain('Would abandon 1 job');
    expect(await out('abandon --name flow --yes')).toContain('Abandoned 1 job');
    expect(await out(`steps ${job.id}`)).toMatch(/undo +- +unfinished/);
    expect(steps).toMatch(/undo +- +running +- +the job was canceled/);
    expect(steps).toMatch(
      /compensation +charge +retrying +- +2 failed attempts; waits for a retry .*cannot reach/,
    );
    expect(steps).not.toMatch(/hunter2|@retry|@undo/);
  });

  it('shows an undone step, and previews the effect of a redrive or cancel on workflows', async () => {
    const Part = defineJob<number>('part', { maxRetries: 0 });
    let isBroken = true;
    const { app, scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('charge', () => 1, { compensate: () => undefined });
        await ctx.all('parts', Part, [1]);
        await ctx.sleep('cool off', '3d');
      },
      { more: { part: [Part, () => isBroken && fail()] } },
    );
    const job = await start();
    await failureOf(scheduler, job);
    isBroken = false;
    expect(await out(`steps ${job.id}`)).toMatch(/step +charge +undone/);

    const preview = /Would redrive 1 job .* 1 workflow would start over.* Would leave out 1 job whose parent/;
    const operator = app.get(Operator);
    expect(await out('redrive --status failed')).toMatch(preview);
    const inDashboard = await operator.preview({ kind: 'redrive', filter: { status: 'failed' } });
    expect(inDashboard.sentence).toMatch(preview);
    const [part] = (await scheduler.find({ name: Part })).jobs;
    expect((await operator.preview({ kind: 'redrive', id: part?.id ?? '' })).sentence).toContain(
      'done twice',
    );
    expect(await out('redrive --status failed --yes')).toMatch(
      /^Redrove 1 job \(status "failed"\)\. Left out 1 job whose parent was undone.* 1 undone workflow.* starts over/,
    );

    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'cool off'));
    expect(await out(`steps ${job.id}`)).toMatch(/step +charge +succeeded/);
    expect(await out('cancel --name flow')).toContain('1 workflow would be undone');
  });

  it('shows the progress of a batch, and lists its jobs', async () => {
    const Part = defineJob<number>('part');
    const part = (number: number, ctx: JobContext) => {
      if (number === 1) throw new UnrecoverableError('torn');
      return number === 2 ? ctx.sleep('dry', '1h') : undefined;
    };
    const { scheduler, start } = await bootFlow(apps, (ctx) => ctx.all('parts', Part, [0, 1, 2]), {
      more: { part: [Part, part] },
    });
    const job = await start();
    await hasLeft(scheduler, job);
    const [, id = ''] = /batch (\S+)/.exec(await out('jobs --name flow')) ?? [];
    const { items } = await scheduler.batch(id).page();
    await Promise.allSettled(items.slice(0, 2).map((item) => scheduler.handle(item.id).result()));

    const counts = '1 of 3 succeeded, 1 failed, 1 remaining';
    expect(await out(`batch ${id}`)).toContain(counts);
    expect(await out(`steps ${job.id}`)).toMatch(new RegExp(`batch +parts +running +${id}: ${counts}\n$`));
    expect(JSON.parse(await out(`jobs --batch ${id} --status failed --json`))).toMatchObject({
      jobs: [{ id: items[1]?.id }],
    });
    expect(await out(`cancel --batch ${id}`)).toContain('Would cancel 1 job');
  });

  it("passes the job name to the app's redact hook, and truncates long step results", async () => {
    const redact = (value: unknown, { name, field }: { name?: string | undefined; field: string }) =>
      name === 'flow' && field === 'error' ? '[private]' : value;
    const { app, scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('read', () => 'x'.repeat(9_000), {
          compensate: fail,
          backoff: IN_AN_HOUR,
          maxRetries: 3,
        });
        await ctx.step('write', () => Promise.reject(new Error('the bank said no')), { maxRetries: 0 });
      },
      { options: { redact } },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    const { steps, ...rest } = await app.get(Operator).job(job.id);
    expect(steps).toMatchObject([
      { step: 'read', value: `"${'x'.repeat(3_999)}…` },
      { step: 'write', state: 'failed', error: '[private]' },
      { kind: 'undo', state: 'running', error: '[private]' },
      { kind: 'compensation', step: 'read', state: 'retrying', error: '[private]' },
    ]);
    expect(JSON.stringify([steps, rest])).not.toContain('bank');
  });

  it('rejects invalid signal, batch and step arguments with the reason', async () => {
    const unknown = '0193b2f1-08aa-7c03-8e41-27d100000000';
    for (const [line, code, words] of [
      ['signal', 2, 'Specify the name of the signal'],
      ['signal @batch', 2, 'cannot start with "@"'],
      ['signal answered --payload {by', 2, 'must be valid JSON'],
      ['signal answered --payload-file absent.json', 2, '--payload-file cannot be read'],
      ['signal answered --id a --id b', 2, '--id can be passed only once'],
      ['signal answered --key', 2, '--key needs a value'],
      ['jobs --batch 7', 2, 'the id of a batch'],
      [`batch ${unknown}`, 4, 'There is no batch'],
      [`steps ${unknown}`, 4, 'JOB_NOT_FOUND'],
    ] as const) {
      expect(await ratchet(line)).toMatchObject({ code, err: expect.stringContaining(words) });
    }
  });
});

describe('the command line and a parent whose batch has failed', () => {
  const Page = defineJob<string>('page');

  /**
   * Returns a failed parent, whose pages would succeed now. The page `slow` runs until it is canceled. With `notifies`, the
   * handler catches the error of the batch, runs a step, and throws the error again.
   */
  async function failedParent(
    names: string[],
    { batch, notifies, options }: { batch?: BatchOptions; notifies?: true; options?: Options } = {},
  ) {
    const ran: string[] = [];
    let isBroken = true;
    const page = async (name: string, ctx: JobContext) => {
      ran.push(name);
      if (name === 'slow') await aborted(ctx.signal);
      if (isBroken && name.startsWith('bad')) throw new UnrecoverableError('torn');
    };
    const { scheduler, start, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        try {
          return (await ctx.all('pages', Page, names, batch)).succeeded;
        } catch (error) {
          if (notifies) await ctx.step('notify', () => did('notify'));
          throw error;
        }
      },
      { options, more: { page: [Page, page] } },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('BATCH_FAILED');
    isBroken = false;
    ran.length = 0;
    return { id: job.id, ran, done, result: () => scheduler.handle(job.id).result() };
  }

  it('repairs the parent with one redrive of its id, and runs only the failed children again', async () => {
    const { id, ran, result } = await failedParent(['good', 'bad 1', 'bad 2']);
    expect(await ratchet(`redrive ${id}`)).toMatchObject({
      code: 0,
      out: expect.stringContaining('2 failed child jobs'),
    });
    expect(await result()).toBe(3);
    expect(ran.sort()).toEqual(['bad 1', 'bad 2']);
  });

  it('repairs the parent without the encryption key, although the handler ran a step before it rethrew the error', async () => {
    const options = { encryption: { keys: { one: testKey() } } };
    const { id, ran, done, result } = await failedParent(['good', 'bad'], { notifies: true, options });
    expect(await out('jobs --status failed --json')).not.toContain('torn');

    expect(await ratchet(`redrive ${id}`)).toMatchObject({
      code: 0,
      out: expect.stringContaining('1 failed child job'),
    });
    expect(await result()).toBe(2);
    expect({ ran, done }).toEqual({ ran: ['bad'], done: ['notify'] });
  });

  it('counts the children in the preview of a redrive by name, and redrives them only with --yes', async () => {
    const { ran, result } = await failedParent(['good', 'bad 1', 'bad 2']);
    const preview = await out('redrive --name flow');
    expect(preview).toMatch(/Would redrive 1 job .* Would first redrive 2 failed child jobs/);
    expect(preview).not.toContain('fail again');
    expect(JSON.parse(await out('jobs --status failed --json')).jobs).toHaveLength(3);

    expect(await out('redrive --name flow --yes')).toMatch(
      /Redrove 1 job .* Also redrove 2 failed child jobs/,
    );
    expect(await result()).toBe(3);
    expect(ran.sort()).toEqual(['bad 1', 'bad 2']);
  });

  it('points to the parent if a filter matches only its children', async () => {
    const { id } = await failedParent(['bad']);
    const note = `The filter leaves out the parent job ${id}`;
    expect(await out('redrive --name page')).toContain(note);
    expect(await out('redrive --status failed')).not.toContain(note);
    expect(await out('redrive --name page --yes')).toContain(note);
  });

  it('says in the preview that a failFast batch would fail again, and the batch then does', async () => {
    const { ran, result } = await failedParent(['slow', 'bad'], { batch: { onFailure: 'failFast' } });
    expect(await out('redrive --name flow')).toMatch(
      /Would first redrive 1 failed child job.* 1 workflow would fail again, because .* canceled jobs/,
    );
    expect(await out('redrive --name flow --yes')).toContain('1 workflow will fail again');
    await expect(result()).rejects.toThrow('BATCH_FAILED');
    expect(ran).toEqual(['bad']);
  });
});
