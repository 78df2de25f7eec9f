import { validateHeaderValue } from 'node:http';
import { describe, expect, it } from '@jest/globals';
import { type JobContext, type StepContext, UnrecoverableError } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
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

describe.each([new ListKit(), new StoreKit()])('idempotency keys in $name', (kit) => {
  useKit(kit);

  it('consist of the job id and the step name when the name is safe in an HTTP header', async () => {
    // The first name moves the job to the new format, which must not change the keys of the others.
    const { finish, id } = await startInKit(kit, async (ctx) =>
      (await keysOf(ctx, ['Łódź', ...SAFE_NAMES])).slice(1),
    );
    expect(await finish()).toMatchObject({ result: SAFE_NAMES.map((name) => `${id}:${name}`) });
  });

  it('are safe in an HTTP header and unique when the step name is not safe in a header', async () => {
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

  it('do not collide when a step is named after the key of another step', async () => {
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
