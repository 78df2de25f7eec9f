import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { GATE, needsOf, suitesOf } from '../../support/jest/suites.mjs';
import { ROOT } from '../docs/markdown.js';

/** The apps in test/fixtures run their own specs. */
const NOT_OURS = /^test[/\\]fixtures|^sample[/\\]dist|node_modules/;

const specs = ['test', 'sample', 'lib', 'page', 'tools', 'bench']
  .flatMap((top) =>
    readdirSync(join(ROOT, top), { recursive: true, encoding: 'utf8' }).map((file) => join(top, file)),
  )
  .filter((file) => /\.(spec|test)\.\w+$/.test(file) && !NOT_OURS.test(file));

/** Leaves out the suites of the gate, because `.ci/run all` does not run them. */
const fullSuitesOf = (file: string): string[] => suitesOf(join(ROOT, file)).filter((name) => !(name in GATE));

describe('the folder of a spec file', () => {
  it('is run by a suite, for every file that is named like a spec', () => {
    expect(specs.length).toBeGreaterThan(400);
    const isRun = (file: string): boolean => file.endsWith('.spec.ts') && fullSuitesOf(file).length > 0;
    expect(specs.filter((file) => !isRun(file))).toEqual([]);
  });

  it.each([
    ['test/unit/jobs', ['quick']],
    ['test/unit/slow/docs', ['slow']],
    ['test/behaviour/steps', ['quick', 'postgres', 'mongodb']],
    ['test/behaviour/real-time/steps', ['slow', 'postgres', 'mongodb']],
    ['test/behaviour/every-version', ['quick', 'postgres', 'old-postgres', 'mongodb', 'old-mongodb']],
    ['test/simulation', ['quick']],
    ['test/simulation/servers', ['postgres', 'mongodb']],
    ['test/smoke', ['quick', 'old-postgres']],
    ['test/plans', ['postgres', 'old-postgres']],
    ['test/mongodb/chaos', ['mongodb-chaos']],
    ['test/worker', []],
  ])('chooses the suites, so that %s belongs to %j', (folder, suites) => {
    expect(fullSuitesOf(join(folder, 'a.spec.ts'))).toEqual(suites);
  });

  it.each([
    ['test/behaviour', {}, 'memory'],
    ['test/behaviour', { RATCHET_TEST_STORE: 'mongodb' }, 'mongodb'],
    ['test/behaviour', { RATCHET_SUITE: 'postgres', RATCHET_TEST_STORE: 'memory' }, 'postgres'],
    ['test/simulation/servers', { RATCHET_SUITE: 'mongodb' }, 'mongodb'],
    ['test/simulation/servers', { RATCHET_SUITE: 'gate-mongodb' }, 'mongodb'],
    ['test/behaviour', { RATCHET_SUITE: 'gate-postgres-transactions' }, 'postgres'],
    ['test/behaviour', { RATCHET_SUITE: 'gate-mongodb-transactions' }, 'mongodb'],
    ['test/simulation', { RATCHET_TEST_STORE: 'mongodb' }, 'memory'],
    ['test/smoke', { RATCHET_TEST_STORE: 'memory' }, 'postgres'],
  ])('chooses the store, so that %s with %j runs on %s', (folder, env, store) => {
    expect(needsOf(join(ROOT, folder, 'a.spec.ts'), env).store).toBe(store);
  });

  it('is rejected with the list of folders if no suite runs it', () => {
    expect(() => needsOf(join(ROOT, 'test/worker/a.spec.ts'))).toThrow('Move it into one of test/unit, ');
  });
});

describe('the list of the gate', () => {
  const entries = Object.entries(GATE).flatMap(([suite, { paths }]) => paths.map((path) => [suite, path]));

  // Jest would not notice that one of a suite's files has been renamed.
  it.each(entries)('lets %s run a spec file in %s', (suite, path) => {
    const inPath = specs.filter((file) => file.startsWith(join(path)));
    expect(inPath.flatMap((file) => suitesOf(join(ROOT, file)))).toContain(suite);
  });
});
