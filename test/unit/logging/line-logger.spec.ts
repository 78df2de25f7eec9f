import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { describeError, errorHeadline, errorMessage, errorText } from '../../../lib/errors/describe-error.js';
import { RatchetAbort } from '../../../lib/errors/execution-errors.js';
import { guardedLogger, loggerOf } from '../../../lib/support/logging/line-logger.js';

describe('a guarded logger', () => {
  afterEach(() => void Logger.overrideLogger(false));

  it.each(['debug', 'log', 'warn', 'error'] as const)(
    'does not throw when the %s method of the logger throws or is missing',
    (level) => {
      const broken = jest.fn<(message: string) => void>(() => {
        throw new Error('no disk');
      });
      guardedLogger({ [level]: broken })[level]('line');
      guardedLogger({})[level]('line');
      expect(broken.mock.calls).toStrictEqual([['line']]);
    },
  );

  it('writes to a logger that the application sets later, with context and stack', () => {
    const logger = loggerOf('RatchetStore');
    const own = { log: jest.fn(), warn: jest.fn(), error: jest.fn() };
    Logger.overrideLogger(own);
    logger.log('slow');
    logger.error('failed', 'the stack');
    expect(own.log.mock.calls).toEqual([['slow', 'RatchetStore']]);
    expect(own.error.mock.calls).toEqual([['failed', 'the stack', 'RatchetStore']]);
  });
});

describe('the lines that Ratchet logs', () => {
  afterEach(() => void Logger.overrideLogger(false));

  function logged(message: string, stack?: string): unknown[] {
    const error = jest.fn();
    Logger.overrideLogger({ log() {}, warn() {}, error });
    loggerOf('Ratchet').error(message, stack);
    return error.mock.calls[0]!;
  }

  it.each([
    'lane "auth": 5 due jobs',
    'Mailer.resetPassword: its transaction has not ended',
    'secret:rotate (0193b2f1-08aa-7c03-8e41-27d100000000): failed',
    'held by session-token:renew (2), mail (1)',
    'Sent signal "auth:done" for key "token:7"',
  ])('do not redact the names in %j', (line) => {
    expect(logged(line)[0]).toBe(line);
  });

  it.each([
    'invalid value for key "password": "§"',
    'Invalid API key "token:§"',
    'cannot run job "mail", "password": "§"',
    'cannot run job "{\\"password\\":\\"§\\"}"',
    'step "postgres://app:§@db" failed',
    'failed: Error: token: §',
  ])('redact the secret in the error %j, although it is in the position of a name', (line) => {
    const error = new Error(line.replace('§', 'hunter2'));
    expect(logged(`(${errorMessage(error)}); ours`)[0]).toBe(`(${line.replace('§', '[redacted]')}); ours`);
  });

  it('keep the job name of an abort, although the name looks like a secret', () => {
    const error = new RatchetAbort('timeout', 'password:reset', '0193b2f1-08aa-7c03-8e41-27d100000000');
    expect(errorMessage(error)).toBe(error.message);
    expect(errorHeadline(error)).toBe(`AbortError: ${error.message}`);
    expect(errorText(error)).toContain(error.message);
  });

  it('keep each stack frame on its own line, and join a multi-line error message', () => {
    const stack = 'Error: pwd=hunter2\nforged\n    at run (/app/a.js:1:2)\ncaused by Error: \u001b[2J';
    expect(logged('failed', describeError({ stack }).stack)[1]).toBe(
      'Error: pwd=[redacted] forged\n    at run (/app/a.js:1:2)\ncaused by Error: \\u001b[2J',
    );
  });
});
