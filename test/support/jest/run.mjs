/**
 * `npm test -- [--suite=<name>] [paths and options for Jest]`. Without a suite and a path, it runs the suite `quick`.
 * A path alone runs the matching files of every suite. With a suite, a path chooses among that suite's files.
 */
import { buildArgv, run } from 'jest';
import { SUITES } from './suites.mjs';

const OPTION = '--suite=';
const given = process.argv.slice(2);
const forJest = given.filter((argument) => !argument.startsWith(OPTION));
const { _: paths, testPathPatterns, testNamePattern } = await buildArgv(forJest);
const named = given.findLast((argument) => argument.startsWith(OPTION))?.slice(OPTION.length);

if (named !== undefined && !Object.hasOwn(SUITES, named)) {
  console.error(`--suite must be one of ${Object.keys(SUITES).join(', ')}, but it is "${named}".`);
  process.exit(2);
}
process.env.RATCHET_SUITE = named ?? (paths.length > 0 || testPathPatterns ? '' : 'quick');
process.env.NODE_ENV ??= 'test';
const title = SUITES[named]?.title;
// Jest takes only one pattern, so a pattern on the command line replaces that of the suite.
await run(title && testNamePattern === undefined ? [...forJest, `--testNamePattern=${title}`] : forJest);
