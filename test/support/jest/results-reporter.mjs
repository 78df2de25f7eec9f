/**
 * Appends a line for each spec file to the file that `RATCHET_TEST_RESULTS` names. `.ci/run` sums these lines up.
 * The fields are separated by tabs: seconds, passed tests, failed tests and the path. A second file gets the title and the start of the
 * error of each failed test, which `.ci/run` repeats at its end.
 */
import { appendFileSync } from 'node:fs';
import { relative } from 'node:path';
import { stripVTControlCharacters } from 'node:util';

const LINES_OF_AN_ERROR = 8;

export default class ResultsReporter {
  onTestFileResult({ path, context }, result) {
    const { perfStats, numPassingTests, numFailingTests, testExecError, testResults } = result;
    // A file that fails outside of its tests, such as in `afterAll`, counts as one failure.
    const failed = numFailingTests || Number(Boolean(testExecError));
    const seconds = ((perfStats.end - perfStats.start) / 1_000).toFixed(1);
    const fields = [seconds, numPassingTests, failed, relative(context.config.rootDir, path)];
    appendFileSync(process.env.RATCHET_TEST_RESULTS, `${fields.join('\t')}\n`);
    const failures = testResults
      .filter(({ status }) => status === 'failed')
      .map(({ fullName, failureMessages }) => describe(`${fields.at(-1)}: ${fullName}`, failureMessages[0]));
    if (testExecError) failures.push(describe(fields.at(-1), testExecError.message));
    if (failed) appendFileSync(`${process.env.RATCHET_TEST_RESULTS}.failures`, failures.join(''));
  }
}

function describe(title, error = '') {
  const lines = stripVTControlCharacters(error).split('\n').filter(Boolean).slice(0, LINES_OF_AN_ERROR);
  return `${[title, ...lines.map((line) => `    ${line.slice(0, 200)}`)].join('\n')}\n`;
}
