import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runInNewContext } from 'node:vm';
import { describe, expect, it } from '@jest/globals';
import { BusinessKeyHeldError, isRatchetError, RatchetError, UnrecoverableError } from 'nestjs-ratchet';
import { ratchetError } from 'nestjs-ratchet/store';
import { buildSync } from 'esbuild';
import { ERRORS } from '../../../lib/errors/catalogue.js';
import type { ErrorTable } from '../../../lib/errors/table/row.js';

const ROWS = Object.entries(ERRORS as ErrorTable).sort(([a], [b]) => (a < b ? -1 : 1));

/** Fits every parameter of a row, because each of its properties and calls gives the same value again. */
const anything: unknown = new Proxy(() => {}, {
  get: (_, key) => {
    if (key === Symbol.toPrimitive) return () => '1';
    return key === Symbol.iterator ? () => ['1'].values() : anything;
  },
  apply: () => anything,
});

function exampleOf(code: string): RatchetError {
  const create = ratchetError as (code: string, ...args: unknown[]) => RatchetError;
  return create(code, ...Array<unknown>(6).fill(anything));
}

describe('the table of errors', () => {
  it('keeps the released name, retryable, HTTP status and fields of each code', () => {
    const lines = ROWS.filter(([, row]) => 'describe' in row).map(([key, { http }]) => {
      const { code, name, retryable, ...fields } = exampleOf(key);
      const status = http?.[0] ?? (retryable && 503);
      return [code, name, retryable && '(retry)', status, ...Object.keys(fields)].filter(Boolean).join(' ');
    });
    const released = readFileSync(join(import.meta.dirname, 'released-errors.txt'), 'utf8');
    expect(lines).toEqual(released.trim().split(/\r?\n/));
  });

  it('has codes in UPPER_SNAKE_CASE', () => {
    for (const [code] of ROWS) expect(code).toMatch(/^[A-Z][A-Z_]+[A-Z]$/);
  });

  it('has messages that name the job, the value and what is allowed', () => {
    expect(
      ratchetError('INVALID_JOB_DEFINITION', 'invoice.send', 'timeout', '10 minutes', 'a duration').message,
    ).toBe(
      'INVALID_JOB_DEFINITION: Job "invoice.send": timeout must be a duration, but it is the string "10 minutes".',
    );
    expect(new BusinessKeyHeldError('invoice:7', 'j1').message).toContain('"invoice:7" is held by job j1');
    expect(ratchetError('JOB_TIMEOUT', 'invoice.send', 2_000).message).toContain('2000 ms');
  });

  it('has short messages even when the value is huge', () => {
    const error = ratchetError('INVALID_ENQUEUE_OPTION', 'x', 'lane', 'y'.repeat(1e6), 'a string');
    expect(error.message.length).toBeLessThan(300);
  });
});

describe('an error', () => {
  const cause = new Error('root');

  it('of a public class keeps its name, code and cause', () => {
    expect(new UnrecoverableError('closed', { cause })).toMatchObject({
      name: 'UnrecoverableError',
      code: 'UNRECOVERABLE',
      message: 'closed',
      cause,
      retryable: false,
    });
  });

  it('of the table is a RatchetError, and has a cause only if it was given one', () => {
    const error = ratchetError('ENQUEUE_CONFLICT', { cause });
    expect(error).toBeInstanceOf(RatchetError);
    expect(error).toMatchObject({ cause, retryable: true });
    expect('cause' in ratchetError('STORE_CLOSED')).toBe(false);
  });

  it('of the table has a stack that starts with its name and its caller', () => {
    expect(ratchetError('STORE_CLOSED').stack).toMatch(
      /^StoreClosedError: STORE_CLOSED: .*\n\s+at .*catalogue\.spec\.ts:/,
    );
  });
});

describe('isRatchetError', () => {
  it('narrows an error to the fields of its code', () => {
    const [timeout, held]: unknown[] = [
      ratchetError('JOB_TIMEOUT', 'invoice.send', 2_000),
      new BusinessKeyHeldError('invoice:7', 'j1'),
    ];
    expect(isRatchetError(timeout, 'JOB_TIMEOUT') && timeout.timeoutMs).toBe(2_000);
    expect(isRatchetError(held, 'BUSINESS_KEY_HELD') && held.holder).toBe('j1');
    // @ts-expect-error -- Only another code has this field.
    expect(isRatchetError(timeout, 'JOB_TIMEOUT') && timeout.holder).toBeUndefined();
  });

  it.each([
    ['an error with another code', ratchetError('STORE_CLOSED')],
    ["another library's error with the same code", Object.assign(new Error(), { code: 'JOB_TIMEOUT' })],
    ['null', null],
    ['a string', 'JOB_TIMEOUT'],
  ])('is false for %s', (_, error) => {
    expect(isRatchetError(error, 'JOB_TIMEOUT')).toBe(false);
  });

  it('is true without a code for every error of Ratchet, and for no other error', () => {
    const foreign = Object.assign(new Error(), { code: 'STORE_CLOSED' });
    const errors = [ratchetError('STORE_CLOSED'), new BusinessKeyHeldError('invoice:7', 'j1'), foreign, null];
    expect(errors.map((error) => isRatchetError(error))).toEqual([true, true, false, false]);
  });

  it('recognizes an error of a CommonJS copy in another realm', () => {
    const { outputFiles } = buildSync({
      entryPoints: [join(import.meta.dirname, '../../../lib/errors/catalogue.ts')],
      bundle: true,
      format: 'cjs',
      platform: 'node',
      write: false,
    });
    const module = { exports: {} as { ratchetError: typeof ratchetError } };
    runInNewContext(outputFiles[0]!.text, { module, require: (id: string) => process.getBuiltinModule(id) });
    const error = module.exports.ratchetError('STORE_CLOSED');
    expect(error).not.toBeInstanceOf(RatchetError);
    expect(isRatchetError(error, 'STORE_CLOSED')).toBe(true);
  });
});
