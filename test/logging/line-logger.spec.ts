import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { guardedLogger, loggerOf } from '../../lib/logging/line-logger.js';

describe('a guarded logger', () => {
  afterEach(() => void Logger.overrideLogger(false));

  it.each(['debug', 'log', 'warn', 'error'] as const)(
    'survives a logger whose %s throws, or is missing',
    (level) => {
      const broken = jest.fn<(message: string) => void>(() => {
        throw new Error('no disk');
      });
      guardedLogger({ [level]: broken })[level]('line');
      guardedLogger({})[level]('line');
      expect(broken.mock.calls).toStrictEqual([['line']]);
    },
  );

  it('reaches the logger that the application sets later, with context and stack', () => {
    const logger = loggerOf('RatchetStore');
    const own = { log: jest.fn(), warn: jest.fn(), error: jest.fn() };
    Logger.overrideLogger(own);
    logger.warn('slow');
    logger.error('failed', 'the stack');
    expect(own.warn.mock.calls).toEqual([['slow', 'RatchetStore']]);
    expect(own.error.mock.calls).toEqual([['failed', 'the stack', 'RatchetStore']]);
  });
});
