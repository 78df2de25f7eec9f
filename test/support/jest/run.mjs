/**
 * `npm test -- [--suite=<name>] [paths and options for Jest]`. Without a suite and a path, it runs the suite `quick`.
 * A path alone runs the matching files of every suite. With a suite, a path chooses among that suite's files.
 */
import { buildArgv, run } from 'jest';
import { SUITES } from './suites.mjs';

const OPTION = '--suite=';
const given = process.argv
  .slice(2)
  .map((argument, index, all) => (all[index - 1] === '--suite' ? OPTION + argument : argument))
  .filter((argument, index, all) => argument !== '--suite' || index === all.length - 1);
const forJest = given.filter((argument) => !argument.startsWith(OPTION));
// Jest rejects an unknown option only without an equals sign, so `--suites=slow` would run the quick suite.
await buildArgv(forJest.flatMap((argument) => /^(--[^=]+)=(.*)/s.exec(argument)?.slice(1) ?? argument));
const { _: paths, testPathPatterns, testNamePattern } = await buildArgv(forJest);
// npm keeps an option that comes before `--` for itself, and passes it on in the environment.
const named =
  given.findLast((argument) => argument.startsWith(OPTION))?.slice(OPTION.length) ??
  process.env.npm_config_suite;

if (named !== undefined && !Object.hasOwn(SUITES, named)) {
  console.error(`--suite must be one of ${Object.keys(SUITES).join(', ')}, but it is "${named}".`);
  process.exit(2);
}
process.env.RATCHET_SUITE = named ?? (paths.length > 0 || testPathPatterns ? '' : 'quick');
process.env.NODE_ENV ??= 'test';
const title = SUITES[named]?.title;
// Jest takes only one pattern, so a pattern on the command line replaces that of the suite.
await run(title && testNamePattern === undefined ? [...forJest, `--testNamePattern=${title}`] : forJest);
