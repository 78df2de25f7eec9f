import { afterEach, beforeEach, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';

/** Returns the codes of the warnings in a log, without repeats. */
export function warningCodesIn(log: string): string[] {
  return [...new Set(log.match(/(?<= \[)[A-Z]+(?:_[A-Z]+)*(?=\](?:\W\[39m)?$)/gm))].sort();
}

/** Returns a function that lists the codes of the warnings of the running test, whatever levels the app logs. Registers its own hooks. */
export function watchWarnings(): () => string[] {
  let warn: jest.SpiedFunction<Logger['warn']>;
  beforeEach(() => void (warn = jest.spyOn(Logger.prototype, 'warn')));
  afterEach(() => warn.mockRestore());
  return () => warningCodesIn(warn.mock.calls.map(([line]) => String(line)).join('\n'));
}
