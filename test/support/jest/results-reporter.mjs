/**
 * Appends a line for each spec file to the file that `RATCHET_TEST_RESULTS` names. `.ci/run` sums these lines up.
 * The fields are separated by tabs: seconds, passed tests, failed tests and the path.
 */
import { appendFileSync } from 'node:fs';
import { relative } from 'node:path';

export default class ResultsReporter {
  onTestFileResult({ path, context }, { perfStats, numPassingTests, numFailingTests, testExecError }) {
    // A file that fails outside of its tests, such as in `afterAll`, counts as one failure.
    const failed = numFailingTests || Number(Boolean(testExecError));
    const seconds = ((perfStats.end - perfStats.start) / 1_000).toFixed(1);
    const fields = [seconds, numPassingTests, failed, relative(context.config.rootDir, path)];
    appendFileSync(process.env.RATCHET_TEST_RESULTS, `${fields.join('\t')}\n`);
  }
}
