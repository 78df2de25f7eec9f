/** Runs the files of the suite `timing` one at a time, after all other files. A run can then include that suite without `RATCHET_SUITE`. */
import { relative, sep } from 'node:path';
import JestRunner from 'jest-runner';
import { isTiming } from './suites.mjs';

export default class TimingLastRunner extends JestRunner {
  async runTests(tests, watcher, options) {
    const timing = tests.filter(({ path, context }) =>
      isTiming(relative(context.config.rootDir, path).replaceAll(sep, '/')),
    );
    const others = tests.filter((test) => !timing.includes(test));
    if (others.length > 0) await super.runTests(others, watcher, options);
    await super.runTests(timing, watcher, { ...options, serial: true });
  }
}
