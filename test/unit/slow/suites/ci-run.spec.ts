/** Runs `.ci/run` with stand-ins for npm, the installers and the servers. Each stand-in only notes its call. */
import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { GATE, SUITES } from '../../../support/jest/suites.mjs';
import { ROOT } from '../../docs/markdown.js';

const STAND_INS = [
  'npm',
  'node',
  'apt-get',
  'dpkg-deb',
  'micromamba',
  'mongod',
  'initdb',
  'pg_ctl',
  'runuser',
  'chown',
];
/**
 * A call that contains `$FAILING` fails. A run of Jest reports 12 files with one test each, unless it has `$CRASHES`.
 * A run that contains `$SKIPPING` skips those tests.
 */
const STAND_IN = `#!/bin/sh
call="$(basename "$0") $*\${RATCHET_TEST_THOROUGH:+ (thorough)}"
echo "$call" >>"$CALLS"
failed=0
case $call in *"$FAILING"*) failed=1 ;; esac
passed=$((1 - failed))
case $call in *"$SKIPPING"*) passed=0 ;; esac
if [ -n "$RATCHET_TEST_RESULTS" ] && [ "$failed$CRASHES" != 1yes ]; then
  for n in $(seq 12); do printf '%s.5\\t%s\\t%s\\tfile-%s\\n' $n $passed $failed $n; done >>"$RATCHET_TEST_RESULTS"
fi
exit $failed
`;

// The script needs the programs of Debian.
(process.platform === 'linux' ? describe : describe.skip)('.ci/run', () => {
  let folder: string;
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'ratchet-ci-'));
    for (const name of [...STAND_INS, 'calls']) {
      writeFileSync(join(folder, name), name === 'calls' ? '' : STAND_IN);
      chmodSync(join(folder, name), 0o755);
    }
  });
  afterEach(() => rmSync(folder, { recursive: true }));

  function run(parts: string[], env: Record<string, string> = {}) {
    const calls = join(folder, 'calls');
    writeFileSync(calls, '');
    const { status, stdout, stderr } = spawnSync('bash', [join(ROOT, '.ci/run'), ...parts], {
      encoding: 'utf8',
      env: {
        PATH: `${folder}:/usr/bin:/bin`,
        POSTGRES_15_BIN: folder,
        CALLS: calls,
        FAILING: 'nothing',
        SKIPPING: 'nothing',
        ...env,
      },
    });
    const lines = stdout.trimEnd().split('\n');
    return { status, stderr, lines, last: lines.at(-1), calls: readFileSync(calls, 'utf8').split('\n') };
  }

  it('without arguments runs the static checks, npm test and the suites of the gate, and installs nothing else', () => {
    const { status, stderr, last, calls } = run([]);
    const tests = ['npm test', ...Object.keys(GATE).map((name) => `npm test -- --suite=${name}`)];
    expect({ status, stderr, last }).toEqual({
      status: 0,
      stderr: '',
      last: `${12 * tests.length} passed, 0 failed`,
    });
    const checks = ['lint', 'typecheck', 'check:compatibility', 'check:package'];
    expect(calls.filter((call) => call.startsWith('npm ')).sort()).toEqual(
      ['npm ci --no-audit --no-fund', ...checks.map((name) => `npm run --silent ${name}`), ...tests].sort(),
    );
    expect(calls.filter((call) => /^(apt-get|micromamba) /.test(call))).toEqual([
      expect.stringMatching(/ mongodb=8\.0$/),
    ]);
  });

  it.each([
    ['silent lint', 'lint: lint'],
    ['check:compatibility', 'types: compatibility with the last release'],
    ['check:package', 'gate-package: package'],
    ['gate-postgres-transactions', 'gate-postgres: tests (gate-postgres-transactions)'],
  ])('without arguments fails if %s fails, and still runs the last suite', (FAILING, step) => {
    const { status, lines, calls } = run([], { FAILING });
    expect(status).toBe(1);
    expect(lines.filter((line) => line.startsWith('failed step: '))).toEqual([`failed step: ${step}`]);
    expect(calls).toContain('npm test -- --suite=gate-mongodb-chaos');
  });

  it('with "all" runs every part once, and every suite outside the gate, and sums up their tests', () => {
    const { status, stderr, lines, last, calls } = run(['all']);
    const tests = calls.filter((call) => call.startsWith('npm test'));
    expect({ status, stderr, last }).toEqual({
      status: 0,
      stderr: '',
      last: `${12 * tests.length} passed, 0 failed`,
    });
    expect(new Set(tests).size).toBe(tests.length);
    const suites = tests.map((call) => (call === 'npm test' ? 'quick' : /--suite=(\S+)/.exec(call)![1]));
    expect(new Set(suites)).toEqual(new Set(Object.keys(SUITES).filter((name) => !(name in GATE))));
    const listed = [...run(['unknown']).stderr.matchAll(/^ {2}(\S+)/gm)].map(([, name]) => name);
    expect(lines.flatMap((line) => /^=== (\S+)$/.exec(line)?.[1] ?? []).sort()).toEqual(listed.sort());
    for (const script of [
      'lint',
      'typecheck',
      'docs:api',
      'docs:site',
      'check:compatibility',
      'check:package',
    ])
      expect(calls).toContain(`npm run --silent ${script}`);
  });

  it('runs in its two halves exactly what it runs with "all"', () => {
    const checksOf = (name: string): string[] =>
      run([name]).calls.filter((call) => /^(npm (test|run)|node tools)/.test(call));
    const [first, second] = [checksOf('first-half'), checksOf('second-half')];
    expect(first).toContain('npm test');
    expect(second).toContain('npm test -- --suite=brokers');
    expect([...first, ...second].sort()).toEqual(checksOf('all').sort());
  });

  it('runs the real-time specs of every suite from which it leaves them out', () => {
    const { calls } = run(['all']);
    const suitesWith = (pattern: RegExp) => calls.flatMap((call) => pattern.exec(call)?.[1] ?? []).sort();
    const leftOut = suitesWith(/--suite=(\S+) --testPathIgnorePatterns=\/real-time\//);
    expect(leftOut).toContain('postgres');
    expect(suitesWith(/--suite=(\S+) \/real-time\//)).toEqual(leftOut);
  });

  it('with the name of a part installs and runs only what that part needs, and prints its ten slowest files', () => {
    const { status, lines, calls } = run(['mongodb-7']);
    expect(status).toBe(0);
    expect(calls.filter((call) => !/^(mongod --version|$)/.test(call))).toEqual([
      'npm ci --no-audit --no-fund',
      expect.stringMatching(/^micromamba create .* mongodb=7\.0$/),
      'npm test -- --suite=old-mongodb --runInBand',
    ]);
    const slowest = lines
      .slice(lines.indexOf('The slowest files:'))
      .flatMap((line) => /file-(\d+)/.exec(line)?.[1] ?? []);
    expect(slowest.map(Number)).toEqual([12, 11, 10, 9, 8, 7, 6, 5, 4, 3]);
  });

  it('with an unknown name lists the parts and runs nothing', () => {
    const { status, stderr, calls } = run(['quick', 'postgress']);
    expect({ status, calls }).toEqual({ status: 2, calls: [''] });
    expect(stderr).toMatch(/no part "postgress"[^]*\n {2}postgres /);
  });

  it.each([
    ['a check in the background', 'silent lint', 'lint: lint', 0],
    ['the site', 'docs:site', 'site: site', 0],
    ['the first step of a part', 'check:package', 'package: package', 0],
    ['a suite', '--suite=old-postgres', 'postgres-15: tests (PostgreSQL 15)', 12],
    [
      'a suite in the background',
      '--suite=mongodb /real-time/',
      'real-time: tests (real time, MongoDB 8.0)',
      12,
    ],
    ['an installation', 'mongodb=7.0', 'mongodb-7: tests (MongoDB 7.0)', 0],
  ])('fails if %s fails, repeats no test, and still runs the other parts', (_, FAILING, step, failed) => {
    const { status, lines, last, calls } = run(['all'], { FAILING });
    expect(status).toBe(1);
    expect(lines.filter((line) => line.startsWith('failed step: '))).toEqual([`failed step: ${step}`]);
    expect(last).toMatch(new RegExp(`^\\d+ passed, ${failed} failed$`));
    const tests = calls.filter((call) => call.startsWith('npm test'));
    expect(tests).toEqual([...new Set(tests)]);
    expect(tests).toContain('npm test -- --suite=brokers');
  });

  it('counts a failure if Jest ends with an error before it has run a test', () => {
    expect(run(['quick'], { FAILING: 'npm test', CRASHES: 'yes' })).toMatchObject({
      status: 1,
      last: '0 passed, 1 failed',
    });
  });

  it('fails a step in which no test passed, although other steps have passed tests', () => {
    const { status, lines, last } = run(['quick', 'slow'], { SKIPPING: '--suite=slow' });
    expect({ status, last }).toEqual({ status: 1, last: '12 passed, 1 failed' });
    expect(lines.filter((line) => line.startsWith('failed step: '))).toEqual([
      'failed step: slow: tests (slow)',
    ]);
  });

  it('passes RATCHET_TEST_THOROUGH on to the tests', () => {
    expect(run(['quick'], { RATCHET_TEST_THOROUGH: '1' }).calls).toContain('npm test (thorough)');
  });

  it('runs no part if the installation of the packages fails', () => {
    const { status, calls } = run(['--newest-peers', 'quick'], { FAILING: 'newest-peers' });
    expect(status).toBe(1);
    expect(calls).toEqual(['npm ci --no-audit --no-fund', 'node tools/newest-peers.mjs', '']);
  });
});
