import { validateHeaderValue } from 'node:http';
import { describe, expect, it } from '@jest/globals';
import { type JobContext, type StepContext, UnrecoverableError } from 'nestjs-ratchet';
import { HASHED_KEYS_MARK, STEPS_MARK } from '../../lib/jobs/steps.js';
import { DatabaseKit, ListKit } from '../testing/app.js';
import { startInKit, useKit } from './flows.js';

const SAFE_NAMES = [
  'charge',
  'charge:1',
  'charge order #7 (50%)',
  ' charge',
  'a\tb',
  'café',
  'x'.repeat(200),
];
const UNSAFE_NAMES = [
  'charge Łódź',
  'charge Łódż',
  '支払い',
  'pay 💶',
  'a\nb',
  'a\rb',
  'a\u007fb',
  'a\u0001b',
  'charge ',
  'charge\t',
  'Ł'.repeat(200),
];

const keyOf = ({ idempotencyKey }: StepContext): string => idempotencyKey;

function expectAsciiHeader(key: string): void {
  expect(key).toMatch(/^[\x20-\x7e]+$/);
  validateHeaderValue('Idempotency-Key', key);
  expect(new Headers({ 'Idempotency-Key': key }).get('Idempotency-Key')).toBe(key);
}

async function keysOf(ctx: JobContext, names: string[]): Promise<string[]> {
  const keys: string[] = [];
  for (const name of names) keys.push(await ctx.step(name, keyOf));
  return keys;
}

describe.each([new ListKit(), new DatabaseKit()])('idempotency keys in $name', (kit) => {
  useKit(kit);

  it('stay the job id and the name where that is safe in a header', async () => {
    // The first name moves the job to the new format, which must not change the keys of the others.
    const { finish, id } = await startInKit(kit, async (ctx) =>
      (await keysOf(ctx, ['Łódź', ...SAFE_NAMES])).slice(1),
    );
    expect(await finish()).toMatchObject({ result: SAFE_NAMES.map((name) => `${id}:${name}`) });
  });

  it('are safe in a header for all other names, and differ from each other', async () => {
    const { finish } = await startInKit(kit, (ctx) => keysOf(ctx, [...UNSAFE_NAMES, 'charge']));
    const keys = (await finish())?.result as string[];
    for (const key of keys) expectAsciiHeader(key);
    expect(new Set(keys).size).toBe(UNSAFE_NAMES.length + 1);
  });

  it('differ between jobs', async () => {
    const { finish, done, scheduler } = await startInKit(kit, (ctx, did) =>
      ctx.step('Łódź', (step) => did(keyOf(step))),
    );
    await scheduler.enqueueNamed('flow');
    await finish();
    expect(new Set(done).size).toBe(2);
  });

  it('cannot be taken by a step that is named after the key of another step', async () => {
    const { finish } = await startInKit(kit, async (ctx) => {
      const key = await ctx.step('Łódź', keyOf);
      return [key, await ctx.step(key.slice(ctx.jobId.length + 1).replace(/^@|Łódź/, 'x'), keyOf)];
    });
    expect(new Set((await finish())?.result as string[]).size).toBe(2);
  });

  it.each(['charge', 'charge Łódź'])(
    'stay the same for "%s" in each attempt, and after a redrive with nothing undone',
    async (name) => {
      const { finish, done, scheduler, id } = await startInKit(kit, (ctx, did) =>
        ctx.step(name, (step) => Promise.reject(new Error(did(keyOf(step)))), { maxRetries: 1 }),
      );
      await finish();
      await scheduler.redrive(id);
      await finish();
      expect(done).toHaveLength(4);
      expect(new Set(done).size).toBe(1);
    },
  );

  it('are safe in a header for a compensation, and differ from the key of its step', async () => {
    const { finish, done, id } = await startInKit(kit, async (ctx, did) => {
      for (const name of ['charge', 'charge Łódź'])
        await ctx.step(name, (step) => did(keyOf(step)), { compensate: (_, step) => did(keyOf(step)) });
      throw new UnrecoverableError('no');
    });
    await finish();
    for (const key of done) expectAsciiHeader(key);
    expect(new Set(done).size).toBe(4);
    expect(done.at(-1)).toBe(`${id}:@undo charge`);
  });

  it('are never used again after an undo and a redrive, also by a step with a similar name', async () => {
    const names = ['charge', 'charge:1', 'charge:2', 'charge:1:1', 'café'];
    const { finish, done, scheduler, id } = await startInKit(kit, async (ctx, did) => {
      for (const name of names)
        await ctx.step(name, (step) => did(keyOf(step)), { compensate: (_, step) => did(keyOf(step)) });
      throw new UnrecoverableError('no');
    });
    await finish();
    for (let redrives = 0; redrives < 2; redrives++) {
      await scheduler.redrive(id);
      await finish();
    }
    expect(done).toHaveLength(names.length * 2 * 3);
    expect(new Set(done).size).toBe(done.length);
    for (const key of done.slice(names.length * 2)) expectAsciiHeader(key);
  });
});

describe('idempotency keys beside nodes of an older release', () => {
  const kit = new DatabaseKit();
  useKit(kit);

  const storedVersion = async (): Promise<number | undefined> =>
    (await kit.database.query<{ version: number }>('select version from ratchet.job'))[0]?.version;

  it('mark the job before the first step with a key in the new format runs, and keep the mark', async () => {
    const { finish } = await startInKit(
      kit,
      async (ctx) => {
        await ctx.step('first', () => 1);
        const versions = [await ctx.step('safe', storedVersion), await ctx.step('Łódź', storedVersion)];
        await ctx.sleep('pause', '1m');
        return [...versions, await ctx.step('later', storedVersion)];
      },
      { policy: { version: 3 } },
    );
    expect(await finish()).toMatchObject({
      version: 3,
      result: [3 + STEPS_MARK, 3 + HASHED_KEYS_MARK, 3 + HASHED_KEYS_MARK],
    });
  });

  it('mark the job before its very first step runs', async () => {
    const { finish } = await startInKit(kit, (ctx) => ctx.step('Łódź', storedVersion));
    expect(await finish()).toMatchObject({ result: 1 + HASHED_KEYS_MARK });
  });

  it('mark the job before a step runs again after an undo and a redrive', async () => {
    const versions: unknown[] = [];
    const { finish, scheduler, id } = await startInKit(kit, async (ctx) => {
      await ctx.step('charge', async () => versions.push(await storedVersion()), { compensate: () => 1 });
      throw new UnrecoverableError('no');
    });
    await finish();
    await scheduler.redrive(id);
    await finish();
    expect(versions).toEqual([1 + STEPS_MARK, 1 + HASHED_KEYS_MARK]);
  });

  /** Leaves a job as the older release does when `name` has failed once, after `restarts` redrives that followed an undo. */
  async function begunByOldRelease(name: string, restarts: number) {
    const flow = await startInKit(kit, (ctx) => ctx.sleep('pause', '1m'));
    await flow.tester.drain();
    const insert = `insert into ratchet.step (job_id, name, no, kind, state, value, tries, failures, began_at)
                    values ($1, $2, $3, $4, 'open', $5, $6, $6, now())`;
    await kit.database.query(insert, [flow.id, name, 3, 'step', null, 1]);
    if (restarts > 0)
      await kit.database.query(insert, [flow.id, '@round', 2, 'note', { restarts, optional: [] }, 0]);
    flow.deploy(async (ctx) => (await Promise.all([ctx.step(name, keyOf), ctx.sleep('pause', '1m')]))[0]);
    return flow;
  }

  it('stay as they were for a step that the older release had begun', async () => {
    const { finish, id } = await begunByOldRelease('charge Łódź', 0);
    expect(await finish()).toMatchObject({ result: `${id}:charge Łódź` });
  });

  it('stay as they were for a step that the older release had begun after a redrive', async () => {
    const { finish, id } = await begunByOldRelease('charge', 1);
    expect(await finish()).toMatchObject({ result: `${id}:charge:1` });
  });
});
