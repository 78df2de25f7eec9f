import { readFileSync } from 'node:fs';
import { afterEach, beforeEach, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';

/** The argument of `node --import` that records the warnings of a sample's processes. */
export const RECORD_WARNINGS = new URL('./record-warnings.mjs', import.meta.url).href;

/** Returns the codes of the warnings in a log, without repeats. */
export function warningCodesIn(log: string): string[] {
  return [...new Set(log.match(/(?<= \[)[A-Z]+(?:_[A-Z]+)*(?=\](?:\W\[39m)?$)/gm))].sort();
}

/** Whether a sample that kills a node logs these depends on the moment of the kill, and on the load of the machine. */
const OF_A_KILL = ['BUCKET_ENDED', 'BUCKET_RESCUED', 'NODE_CRASHED', 'NODE_SILENT', 'NODE_STALLED'];

/** Returns the codes that `RECORD_WARNINGS` has written to a file, apart from those that a killed or slow node causes. */
export function recordedWarningsBesideKill(file: string): string[] {
  return warningCodesIn(readFileSync(file, 'utf8')).filter((code) => !OF_A_KILL.includes(code));
}

/** Returns a function that lists the codes of the warnings of the running test, whatever levels the app logs. Registers its own hooks. */
export function watchWarnings(): () => string[] {
  let warn: jest.SpiedFunction<Logger['warn']>;
  beforeEach(() => void (warn = jest.spyOn(Logger.prototype, 'warn')));
  afterEach(() => warn.mockRestore());
  return () => warningCodesIn(warn.mock.calls.map(([line]) => String(line)).join('\n'));
}
