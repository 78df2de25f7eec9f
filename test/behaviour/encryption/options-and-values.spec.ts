import { randomBytes } from 'node:crypto';
import { inspect } from 'node:util';
import { describe, expect, it, jest } from '@jest/globals';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  defineSignal,
  type EncryptionOptions,
  Job,
  type JobContext,
  JobScheduler,
  RatchetEncryption,
  RatchetModule,
  RatchetStatistics,
  Recurring,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { DataKey } from '../../../lib/encryption/data-key.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { createTestStore, itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { FakeKms, UNAVAILABLE, untilStatus } from './fake-kms.js';

// The bytes give a string with characters that differ between base64 and base64url.
const KEY = Buffer.concat([Buffer.from([0xfb, 0xff, 0xbf]), randomBytes(29)]);
const FORMS = (['base64', 'base64url', 'hex'] as const).map((encoding) => KEY.toString(encoding));
const [TEXT = ''] = FORMS;
const encryption = { keys: { first: KEY } };
const ONCE = { maxRetries: 0 } as const;
const Echo = defineJob<string>('echo', ONCE);

function expectNoKey(value: unknown): void {
  const text = inspect(value, { depth: 10, showHidden: true, maxStringLength: null });
  const asBytes = inspect(KEY).slice(8, 40);
  for (const form of [...FORMS, asBytes]) expect(text).not.toContain(form.slice(0, 12));
}

function errorOf(work: () => unknown): Error {
  try {
    work();
  } catch (error) {
    return error as Error;
  }
  throw new Error('Nothing was thrown.');
}

describe('the option encryption', () => {
  const resolve = (options: object) => resolveOptions({ connection: 'postgres://localhost/app', ...options });

  it('accepts a key as bytes, base64, base64url or hex, also in quotes', () => {
    const quoted = FORMS.flatMap((form) => [`"${form}"`, `'${form}'\r\n`]);
    for (const first of [KEY, new Uint8Array(KEY), ...FORMS, `${TEXT}\n`, ...quoted]) {
      const resolved = resolve({ encryption: { keys: { first } } });
      expect(resolved.encryption?.keys.get('first')?.export().toString('base64')).toBe(TEXT);
      expectNoKey(resolved);
    }
  });

  it.each<[string, object, RegExp]>([
    ['a short key', { encryption: { keys: { a: KEY.subarray(0, 31) } } }, /32 bytes.*it has 31 bytes/],
    ['a long key', { encryption: { keys: { a: `${FORMS[2]}00` } } }, /it has 33 bytes/],
    ['a passphrase', { encryption: { keys: { a: `${TEXT} !` } } }, /neither encoding/],
    ['a damaged key', { encryption: { keys: { a: `"${TEXT}` } } }, /in use, restore its value/],
    ['an undefined key', { encryption: { keys: { a: undefined } } }, /it is not set/],
    ['a swapped name and key', { encryption: { keys: { [TEXT]: 'a' } } }, /invalid name/],
    ['a key as the name of an option', { encryption: { [TEXT]: 'a' } }, /may be a key/],
    ['a key as the whole option', { encryption: TEXT }, /must be an object/],
    ['a Buffer as the whole option', { encryption: KEY }, /must be an object/],
    ['a key without a name', { encryption: { keys: TEXT } }, /gives each key a name/],
    ['a list of keys', { encryption: { keys: [TEXT] } }, /gives each key a name/],
    ['a key as current', { encryption: { ...encryption, current: TEXT } }, /must be the name of one/],
    ['a key as write', { encryption: { ...encryption, write: TEXT } }, /must be true or false/],
    ['a key as wrap', { encryption: { wrap: TEXT, unwrap: KEY } }, /must be a function/],
    ['two keys without current', { encryption: { keys: { a: KEY, b: KEY } } }, /"a" or "b"/],
    ['key instead of keys', { encryption: { key: TEXT } }, /Did you mean keys/],
    ['a misspelled name', { encrytion: encryption }, /Did you mean encryption/],
    ['the option inside limits', { limits: { encryption } }, /limits\.encryption/],
    ['another invalid option', { encryption: { keys: { a: TEXT } }, concurrency: -1 }, /concurrency/],
  ])('rejects %s, and shows no key', (_, options, message) => {
    const error = errorOf(() => resolve(options));
    expect(error).toMatchObject({ code: 'INVALID_OPTION', message: expect.stringMatching(message) });
    expectNoKey(error);
  });

  it.each(['encryption', 'encrpytion'])('rejects %s next to useFactory', (name) => {
    const useFactory = () => ({ connection: 'postgres://localhost/app' });
    const error = errorOf(() => RatchetModule.forRootAsync({ useFactory, [name]: encryption }));
    expect(error.message).toMatch(new RegExp(`${name}.*Return it from the factory`));
    expectNoKey(error);
  });
});

describe('the test kit with encryption', () => {
  it.each(['RatchetTestingModule', 'manualRatchet'])('%s runs jobs and rotates keys', async (kit) => {
    const Flow = defineJob<string>('flow', { concurrency: 1 });
    const flow = async (payload: string, ctx: JobContext) => {
      const value = await ctx.step('copy', () => payload);
      await ctx.sleep('nap', '1h');
      return value;
    };
    class Jobs {
      @Job(Flow)
      flow(payload: string, ctx: JobContext) {
        return flow(payload, ctx);
      }

      @Recurring('@yearly', { id: 'report', payload: 'scheduled secret' })
      report(payload: string) {
        return payload;
      }
    }
    const own = kit === 'manualRatchet' ? await createTestStore() : undefined;
    const module = own
      ? RatchetModule.forRoot({ store: own.store, encryption })
      : RatchetTestingModule.forRoot({ encryption });
    const builder = Test.createTestingModule({ imports: [module], providers: [Jobs] });
    const app = await (own ? manualRatchet(builder) : builder).compile();
    try {
      if (own) await app.init();
      const [scheduler, tester] = [app.get(JobScheduler), RatchetTester.of(app)];
      const { id } = await scheduler.enqueue(Flow, 'secret');
      await tester.drain();
      expect(await app.get(RatchetEncryption).rotateKey()).toMatchObject({ rewrapped: 1 });
      await tester.advance('1h');
      await tester.drain();
      expect(await scheduler.get(id)).toMatchObject({ payload: 'secret', result: 'secret' });
      expect(JSON.stringify(await connectionOf(app).jobs.get(id))).not.toContain('secret');
      await tester.fire('report');
      expect(await tester.runNext()).toMatchObject({ result: 'scheduled secret' });
    } finally {
      await app.close();
      await own?.drop();
    }
  });

  it('RatchetTestingModule runs a transactional handler that enqueues a child', async () => {
    const Parent = defineJob<string>('parent');
    class Jobs {
      @Job(Parent, { transactional: true })
      async parent(payload: string, ctx: JobContext) {
        return (await ctx.enqueue(Echo, payload, { delay: '1h', businessKey: 'child' })).id;
      }
    }
    const imports = [RatchetTestingModule.forRoot({ encryption, mockTransaction: {} })];
    const app = await Test.createTestingModule({ imports, providers: [Jobs] }).compile();
    const scheduler = app.get(JobScheduler);
    const { id } = await scheduler.enqueue(Parent, 'secret');
    await RatchetTester.of(app).runNext();
    const childId = (await scheduler.get(id))?.result as string;
    expect(await scheduler.get(childId)).toMatchObject({ payload: 'secret' });
    expect((await connectionOf(app).jobs.get(childId))?.payload).toMatch(/^ratchet\.enc1\./);
    await app.close();
  });
});

describe('an app with encryption', () => {
  const apps = new HandlerApps();
  const echo = { echo: [Echo, (payload: string) => payload] } as const;
  const client = async (given: EncryptionOptions) => {
    const { app, scheduler } = await apps.boot({}, { worker: false, encryption: given });
    return { app, scheduler, keys: app.get(RatchetEncryption) };
  };

  itWithTransactions(
    'passes no readable payload to the store while a transactional step commits',
    async () => {
      const { handlerTransactions } = await apps.testStore.appData();
      const handler = (payload: string, ctx: JobContext) =>
        ctx.step('write', () => payload, { transactional: true });
      const { app, scheduler } = await apps.boot(
        { echo: [Echo, handler] },
        { encryption, handlerTransactions },
      );
      const loadResults = jest.spyOn(connectionOf(app).steps, 'loadResults');
      const job = await scheduler.enqueue(Echo, 'secret');
      expect(await job.result()).toBe('secret');
      expect(JSON.stringify(loadResults.mock.calls)).not.toContain('secret');
    },
  );

  it.each([
    ['the only key', { keys: { weak: '0'.repeat(64) } }],
    ['the current key', { keys: { weak: 'deadbeef'.repeat(8), good: KEY }, current: 'weak' }],
  ])('fails the boot if %s is not random, and says how to replace it without a loss', async (_, given) => {
    await expect(client(given)).rejects.toThrow(
      /^INVALID_OPTION: .*keys\["weak"\] is not random.*openssl.*keep it in keys.*rotateKey/,
    );
  });

  it('reads with a weak key under write: false, but does not rotate to that key', async () => {
    const { app } = await client({ keys: { weak: '0'.repeat(64) }, write: false });
    await expect(app.get(RatchetEncryption).rotateKey()).rejects.toThrow('"weak" is not random');
  });

  it('warns about each older key that is not random, and says how to get rid of it', async () => {
    const keys = { zeros: '0'.repeat(64), words: 'deadbeef'.repeat(8), good: KEY };
    await client({ keys, current: 'good' });
    expect(apps.lines(/is not random/)).toEqual([
      expect.stringMatching(/"zeros".*current.*rotateKey/),
      expect.stringContaining('"words"'),
    ]);
  });

  it.each<[string, object, RegExp]>([
    ['a denial by name', { name: 'AccessDeniedException' }, /has denied the request.*AccessDeniedException/],
    ['a denial by gRPC', { message: '7 PERMISSION_DENIED: no', code: 7 }, /has denied the request/],
    ['a denial by status', { response: { status: 403 } }, /has denied the request/],
    ['a refused connection', { cause: { code: 'ECONNREFUSED', message: 'no' } }, /can reach the KMS/],
    ['any other error', { name: 'DisabledException' }, /Check the KMS, its key and your function/],
  ])('gives the advice that fits when the KMS fails with %s', async (_, fields, advice) => {
    const fail = () => Promise.reject(Object.assign(new Error('no'), fields));
    const { scheduler } = await client({ wrap: fail, unwrap: fail });
    await expect(scheduler.enqueue(Echo, 'x')).rejects.toThrow(advice);
  });

  it('shows no key when the KMS quotes its request, or when a key has the wrong value', async () => {
    let dataKey = '';
    const wrap = (bytes: Buffer) => {
      dataKey = bytes.toString('base64');
      throw new Error(`Cannot wrap ${dataKey} with ${TEXT}`);
    };
    const broken = await client({ wrap, unwrap: () => KEY });
    const seen = [
      await broken.scheduler.enqueue(Echo, 'x').catch((error: unknown) => error),
      broken.keys.status(),
    ];
    await broken.app.close();
    await client({ keys: { first: randomBytes(32) } });
    const { scheduler, keys } = await client(encryption);
    seen.push(
      await keys.rotateKey().catch((error: unknown) => error),
      keys.status(),
      await scheduler.diagnose(),
    );
    expect(seen.slice(0, 3)).toMatchObject([
      UNAVAILABLE,
      { writes: 'blocked' },
      { code: 'KEY_ROTATION_FAILED' },
    ]);
    expectNoKey([seen, apps.lines(/./), keys]);
    expect(inspect([seen, apps.lines(/./)], { depth: 10 })).not.toContain(dataKey);
  });

  it.each<[string, Options, boolean]>([
    ['with the option', { encryption }, true],
    ['with encrypted: false', { encryption }, false],
    ['with write: false', { encryption: { ...encryption, write: false } }, true],
    ['without the option', {}, true],
  ])('returns values that look like ciphertext unchanged %s', async (_, options, encrypted) => {
    const Mirror = defineJob<string>('mirror', { ...ONCE, encrypted, keepLogs: true });
    const Go = defineSignal<string>('go');
    const seen: unknown[] = [];
    const mirror = async (payload: string, ctx: JobContext) => {
      const copy = await ctx.step('copy', () => (ctx.logger.log(payload), payload));
      const signal = await ctx.waitForSignal('wait', Go.for(ctx.jobId));
      seen.push([payload, copy, signal, ctx.metadata]);
      return payload;
    };
    const Thrower = defineJob<string>('thrower', { ...ONCE, encrypted });
    const thrower = (stack: string) => Promise.reject(Object.assign(new Error(stack), { stack }));
    const { scheduler } = await apps.boot({ mirror: [Mirror, mirror], thrower: [Thrower, thrower] }, options);
    // Only a database that uses encryption has an envelope that its own key can decrypt.
    const ownKey =
      options.encryption && !('write' in options.encryption) ? await envelopeOf(scheduler) : undefined;
    const envelope = ownKey ?? DataKey.generate().encrypt('result', '"inner"');
    const values = [
      envelope,
      `[encrypted abc] ${envelope}`,
      `undo failed: ${envelope}`,
      'ratchet.enc0.x',
      '[encrypted]',
    ];
    for (const value of values) {
      const job = await scheduler.enqueue(Mirror, value, { metadata: { encrypted: value } });
      await untilStatus(scheduler, job.id, 'waiting');
      await scheduler.signal(Go, value, { key: job.id });
      expect(await job.result()).toBe(value);
      expect(seen.pop()).toEqual([value, value, value, { encrypted: value }]);
      expect(await scheduler.logs(job.id)).toMatchObject([{ message: value }]);
      await expect((await scheduler.enqueue(Thrower, value)).result()).rejects.toMatchObject({
        error: value,
      });
    }
    expect((await scheduler.find()).jobs.filter(({ unreadable }) => unreadable)).toEqual([]);

    async function envelopeOf(writer: JobScheduler): Promise<string> {
      const { id } = await writer.enqueue(Echo, 'inner', { delay: '1h' });
      return (await (await apps.testStore.open()).jobs.get(id))?.payload as string;
    }
  });

  it('stores the payload, result, errors, logs and steps plain with encrypted: false', async () => {
    const backoff = { type: 'fixed', delay: 0 } as const;
    const Open = defineJob<string>('open', { encrypted: false, keepLogs: true, backoff });
    const open = async (payload: string, ctx: JobContext) => {
      if (ctx.execution === 1) throw new Error(payload);
      ctx.logger.log(payload);
      return await ctx.step('copy', () => payload);
    };
    const { app, scheduler } = await apps.boot({ open: [Open, open] }, { encryption });
    const job = await scheduler.enqueue(Open, 'public', { metadata: { note: 'public' } });
    await job.result();
    await scheduler.logs(job.id);
    const { jobs, steps } = connectionOf(app);
    expect(await jobs.get(job.id)).toMatchObject({
      payload: 'public',
      result: 'public',
      metadata: { note: 'public' },
    });
    expect((await jobs.executions(job.id))[0]?.error).toMatch(/^Error: public/);
    expect(await jobs.logs(job.id)).toMatchObject([{ message: 'public' }]);
    expect(await steps.steps(job.id)).toMatchObject([{ value: 'public' }]);
  });

  it('groups the dead letter as for plain jobs, also across a rotation, and redrives one group', async () => {
    const long = 'word '.repeat(200);
    const errors = [
      ...['No user 17', 'No user 4711', 'No user a@example.com', 'No account 17'],
      ...[`${long}one`, `${long}two`, `other ${long}`, 'First line\nsecond', 'First line\nother'],
      ...[
        'Größe überschritten 1',
        'Größe überschritten 22',
        '容量'.repeat(200),
        `${'容量'.repeat(55)}別`,
        '🙂 broken',
      ],
      ...['undo 1', 'undo 22', 'undo differently'],
    ];
    const fail = async (message: string, ctx: JobContext) => {
      if (!message.startsWith('undo')) throw new Error(message);
      await ctx.step('book', () => 1, { compensate: () => Promise.reject(new Error(message)) });
      throw new Error('The job failed.');
    };
    const Hidden = defineJob<string>('hidden', ONCE);
    const Plain = defineJob<string>('plain', { ...ONCE, encrypted: false });
    const { app, scheduler } = await apps.boot(
      { hidden: [Hidden, fail], plain: [Plain, fail] },
      { encryption },
    );
    for (const half of [0, 1]) {
      const items = errors.filter((_, index) => index % 2 === half).map((payload) => ({ payload }));
      const jobs = [await scheduler.enqueueMany(Hidden, items), await scheduler.enqueueMany(Plain, items)];
      await Promise.allSettled(jobs.flat().map((job) => job.result()));
      await app.get(RatchetEncryption).rotateKey();
    }

    const { groups } = await app.get(RatchetStatistics).deadLetter();
    const members = async (name: string) => {
      const own = groups.filter((group) => group.name === name);
      const pages = await Promise.all(own.map(({ errorGroup }) => scheduler.find({ name, errorGroup })));
      return pages
        .map(({ jobs }) => jobs.map(({ payload }) => errors.indexOf(payload as string)).sort())
        .sort();
    };
    expect(await members('hidden')).toEqual(await members('plain'));
    const { errorGroup, error } = groups.find(({ name, count }) => name === 'hidden' && count === 3)!;
    expect(error).toMatch(/^Error: No user /);
    const failed = (await scheduler.find({ name: 'hidden' })).jobs;
    for (const job of failed) expect(job.error).toContain(job.payload);
    await scheduler.redrive({ name: 'hidden', errorGroup });
    const again = async () => (await scheduler.find()).jobs.filter(({ executions }) => executions > 1);
    await until(
      async () => (await again()).filter(({ payload }) => /^No/.test(payload as string)).length === 3,
    );
    const redriven = (await again())
      .map(({ payload }) => payload as string)
      .filter((one) => !one.startsWith('undo'));
    expect(redriven.sort()).toEqual(errors.slice(0, 3).sort());
  });

  it('applies the size limits to the plain values', async () => {
    const limits = { payloadBytes: 2_000, resultBytes: 100_000, stepBytes: 2_400_000, logBytes: 2_000 };
    const Large = defineJob<number>('large', { ...ONCE, keepLogs: true });
    const large = async (steps: number, ctx: JobContext) => {
      for (let no = 0; no < steps; no += 1) await ctx.step(`step ${no}`, () => 'x'.repeat(95_000));
      await ctx.waitForSignal('wait', Go.for(ctx.jobId));
      await ctx.step('last', () => {
        for (let no = 0; no < 20; no += 1) ctx.logger.log('x'.repeat(100));
      });
      return 'x'.repeat(99_998);
    };
    const Go = defineSignal('go');
    const { scheduler } = await apps.boot({ ...echo, large: [Large, large] }, { encryption, limits });
    expect(await (await scheduler.enqueue(Echo, 'x'.repeat(1_998))).result()).toHaveLength(1_998);
    await expect(scheduler.enqueue(Echo, 'x'.repeat(1_999))).rejects.toMatchObject({
      code: 'PAYLOAD_TOO_LARGE',
    });
    const fits = await scheduler.enqueue(Large, 24);
    await untilStatus(scheduler, fits.id, 'waiting');
    await scheduler.signal(Go, undefined, { key: fits.id });
    expect(await fits.result()).toHaveLength(99_998);
    expect(await scheduler.logs(fits.id)).toHaveLength(20);
    await expect((await scheduler.enqueue(Large, 27)).result()).rejects.toThrow('limits.stepBytes');
  });

  describe('rotateKey', () => {
    const second = randomBytes(32);
    const payloadsWith = async (given: EncryptionOptions) =>
      (await (await client(given)).scheduler.find()).jobs.map(({ payload }) => payload).sort();

    it('moves to a new key, to a KMS and back, and the previous key can go each time', async () => {
      const kms = new FakeKms();
      const [wrap, unwrap] = [(key: Buffer) => kms.wrap(key), (text: string) => kms.unwrap(text)];
      const moves: [during: EncryptionOptions, after: EncryptionOptions][] = [
        [{ keys: { first: KEY, second }, current: 'second' }, { keys: { second } }],
        [{ keys: { second }, wrap, unwrap }, kms],
        [{ keys: { third: KEY }, current: 'third', unwrap }, { keys: { third: KEY } }],
      ];
      await (await client(encryption)).scheduler.enqueue(Echo, '0');
      for (const [index, [during, after]] of moves.entries()) {
        const { keys, scheduler } = await client(during);
        expect(await keys.rotateKey()).toMatchObject({ rewrapped: index + 1, skipped: [] });
        await scheduler.enqueue(Echo, String(index + 1));
        expect(await payloadsWith(after)).toEqual(['0', '1', '2', '3'].slice(0, index + 2));
      }
    });

    it('rejects if another rotation has wrapped a data key with a different key meanwhile', async () => {
      const keys = { first: KEY, second };
      const stale = await client({ keys, current: 'first' });
      const kms = new FakeKms();
      let calls = 0;
      const wrap = async (key: Buffer) => {
        // The second call is for the new data key, after the older one has been wrapped again.
        if (++calls === 2) await stale.keys.rotateKey();
        return kms.wrap(key);
      };
      const moving = await client({ keys, wrap, unwrap: (text: string) => kms.unwrap(text) });
      await expect(moving.keys.rotateKey()).rejects.toThrow('Another rotation has wrapped some data keys');
    });

    it('loses no key if several processes rotate at once', async () => {
      await client(encryption);
      const both = { keys: { first: KEY, second }, current: 'second' };
      const clients = [await client(both), await client(both), await client(both)];
      const rotations = await Promise.all(clients.map(({ keys }) => keys.rotateKey()));
      expect(new Set(rotations.map(({ dataKey }) => dataKey)).size).toBe(3);
      for (const { scheduler } of clients) await scheduler.enqueue(Echo, 'x');
      const all = await connectionOf(clients[0]!.app).dataKeys.list();
      expect(all.map(({ wrappedBy }) => wrappedBy)).toEqual(Array(4).fill('second'));
      expect(await payloadsWith({ keys: { second } })).toEqual(['x', 'x', 'x']);
    });

    it('needs skipUnreadable after a key was lost, and keeps the old values for when the key is found', async () => {
      await (await client(encryption)).scheduler.enqueue(Echo, 'old');
      const { keys, scheduler } = await client({ keys: { second } });
      await expect(keys.rotateKey()).rejects.toMatchObject({ code: 'KEY_ROTATION_FAILED' });
      await expect(scheduler.enqueue(Echo, 'new')).rejects.toMatchObject(UNAVAILABLE);
      expect(await keys.rotateKey({ skipUnreadable: true })).toMatchObject({ skipped: [expect.any(String)] });
      await scheduler.enqueue(Echo, 'new');
      expect(await payloadsWith({ keys: { second } })).toEqual(['[encrypted]', 'new']);
      expect(await payloadsWith({ keys: { first: KEY, second }, current: 'second' })).toEqual(['new', 'old']);
    });
  });
});
