import { afterEach, expect, it, jest } from '@jest/globals';
import { ConsoleLogger, Logger } from '@nestjs/common';
import { Logger as NestPino, PinoLogger } from 'nestjs-pino';
import { withLogFields } from '../../../lib/support/logging/log-fields.js';
import { testLogger } from '../../support/test-logger.js';
import { JobLogger } from '../../../lib/worker/execution/job-logger.js';
import { ExecutionLog } from '../../../lib/worker/execution/outcome.js';

const FIELDS = { jobId: 'id-1', jobName: 'mail.send', execution: 2 };
const lines: string[] = [];
const write = (line: unknown): boolean => lines.push(String(line)) > 0;
const parsed = () => lines.map((line): unknown => JSON.parse(line));

function logEverything(): void {
  const logger = new JobLogger({ name: 'mail.send', jobId: 'id-1', execution: 2 }, 'node=node', undefined);
  logger.log('sent');
  logger.log({ to: 'ada' });
  logger.error('refused', 'Error: refused\n    at send (mail.js:1:1)');
  new ExecutionLog({ id: 'id-1', name: 'mail.send', executions: 2 }, testLogger()).warn('CLEANUP_SLOW', {
    seconds: 5,
  });
  new Logger('App').log('not a job');
}

/** Prints JSON as Nest 11.0.0 and 11.1.0 do, which have no `getJsonLogObject`. */
class EarlyConsoleLogger extends ConsoleLogger {
  protected override printAsJson(message: unknown, { errorStack: stack }: { errorStack?: unknown }): void {
    write(
      JSON.stringify(
        { pid: process.pid, message, stack },
        Reflect.get(this, 'stringifyReplacer') as (key: string, value: unknown) => unknown,
      ),
    );
  }
}
Object.assign(EarlyConsoleLogger.prototype, { getJsonLogObject: undefined });

function useConsole(json: boolean, LoggerClass = ConsoleLogger): void {
  for (const stream of [process.stdout, process.stderr])
    jest.spyOn(stream, 'write').mockImplementation(write);
  Logger.overrideLogger(new LoggerClass({ json }));
}

afterEach(() => {
  jest.restoreAllMocks();
  lines.length = 0;
});

it.each([
  ['the latest Nest', ConsoleLogger],
  ['a stand-in for Nest 11.0.0', EarlyConsoleLogger],
])('only the lines of a job have its fields in the JSON logger of %s', (_, LoggerClass) => {
  useConsole(true, LoggerClass);
  logEverything();
  expect(parsed()).toMatchObject([
    { ...FIELDS, message: 'sent' },
    { ...FIELDS, message: { to: 'ada' } },
    { ...FIELDS, stack: expect.stringContaining('mail.js') },
    FIELDS,
    {},
  ]);
  expect(lines.at(-1)).not.toContain('jobId');
});

it('the JSON logger of a stand-in for Nest 11.0.0 leaves a message with an empty key as it is', () => {
  useConsole(true, EarlyConsoleLogger);
  withLogFields(FIELDS, () => new Logger().log({ '': { cents: 5n } }));
  expect(parsed()).toEqual([{ ...FIELDS, pid: process.pid, message: { '': { cents: '5' } } }]);
});

it('only the lines of a job have its fields in pino', () => {
  Logger.overrideLogger(new NestPino(new PinoLogger({ pinoHttp: [{}, { write }] }), {}));
  logEverything();
  expect(parsed()).toMatchObject([
    { ...FIELDS, msg: 'sent' },
    { ...FIELDS, to: 'ada' },
    { ...FIELDS, err: { stack: expect.stringContaining('mail.js') } },
    FIELDS,
    {},
  ]);
  expect(lines.at(-1)).not.toContain('jobId');
});

it('the text logger prints no fields', () => {
  useConsole(false);
  logEverything();
  expect(lines.join()).not.toContain('jobId');
});
