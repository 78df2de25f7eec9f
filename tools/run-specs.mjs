/**
 * Runs Jest for `.ci/run`, and decides which spec files get a second run.
 *
 *     node tools/run-specs.mjs <folder> <npm script> [arguments for Jest]
 *
 * A file is repeated, alone, only if each of its failures is Jest's own timeout, which a machine that stands still can cause. Any other
 * failure is final, because a race that breaks an assertion once will usually pass the next time. A wait that names its condition, such as
 * `until` of test/support, counts as an assertion.
 *
 * The tool appends "<passed> <failed>" to `<folder>/totals`. A timeout can also be a wait for something that never happens, so the tool
 * appends each repeated test to `<folder>/timeouts`, even if the test then passes. It exits with 1 if a failure remains.
 */
import { spawnSync } from 'node:child_process';
import { appendFileSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';

/** Timeouts in more files than this are not bad luck, and repeating them all would take too long. */
const MAX_REPEATED_FILES = 3;
const JEST_TIMEOUT = /^(Error: )?thrown: "Exceeded timeout of \d+ ms for a (test|hook)/;

const [folder, script, ...jestArguments] = process.argv.slice(2);

const first = runJest(jestArguments);
const timedOut = first.filter(hasOnlyTimeouts);
const repeated = timedOut.length <= MAX_REPEATED_FILES ? timedOut : [];
const final = [...first.filter((file) => !repeated.includes(file)), ...repeated.flatMap(repeat)];

const passed = final.flatMap((file) => testsOf(file, 'passed')).length;
const failed = countFailures(final);
appendFileSync(join(folder, 'totals'), `${passed} ${failed}\n`);
process.exitCode = failed > 0 ? 1 : 0;

/** Returns Jest's result for each file. A failure of Jest itself comes back as one more failed file. */
function runJest(parameters) {
  // Two runs may share the folder at the same time.
  const outputFile = resolve(folder, `jest-${process.pid}.json`);
  rmSync(outputFile, { force: true });
  // Without --forceExit, a failed test that leaves a socket open would keep a serial run from ending.
  const options = ['--forceExit', '--json', `--outputFile=${outputFile}`];
  const { status } = spawnSync('npm', ['run', script, '--', ...options, ...parameters], { stdio: 'inherit' });
  const files = existsSync(outputFile) ? JSON.parse(readFileSync(outputFile, 'utf8')).testResults : [];
  const isUnexplained = status !== 0 && countFailures(files) === 0;
  return isUnexplained ? [...files, { status: 'failed', message: '', assertionResults: [] }] : files;
}

function repeat(file) {
  const path = relative('.', file.name);
  console.log(`\nRepeating ${path}, because all its failures are timeouts.`);
  const again = runJest(['--runInBand', '--runTestsByPath', file.name]);
  const verdict = countFailures(again) === 0 ? 'then passed' : 'FAILED again';
  for (const { fullName } of testsOf(file, 'failed'))
    appendFileSync(join(folder, 'timeouts'), `  ${path} (${verdict}): ${fullName}\n`);
  return again;
}

function hasOnlyTimeouts(file) {
  const failures = testsOf(file, 'failed').flatMap(({ failureMessages }) => failureMessages);
  // Jest reports an error outside any test, such as one in `afterAll`, only in the file's message.
  const hasFailedOutsideTests = file.message.includes('Test suite failed to run');
  return failures.length > 0 && failures.every((text) => JEST_TIMEOUT.test(text)) && !hasFailedOutsideTests;
}

/** A file that failed without a failed test counts as one failure. */
function countFailures(files) {
  return files
    .map((file) => testsOf(file, 'failed').length || Number(file.status === 'failed'))
    .reduce((sum, count) => sum + count, 0);
}

function testsOf(file, status) {
  return file.assertionResults.filter((test) => test.status === status);
}
