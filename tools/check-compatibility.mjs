/**
 * Checks the built package against every release: no export or signature has disappeared, and the programs that were written for the
 * releases still compile. Needs `npm run build` before.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { RELEASES } from '../test/compatibility/accepted-changes.mjs';
import { findBreakingChanges } from './api-changes.mjs';
import { Checks, ROOT, run } from './packed.mjs';

const node = (...parameters) => run(process.execPath, parameters, { cwd: ROOT, maxBuffer: 2 ** 26 });

const [current, typings, compilerErrors] = await Promise.all([
  node('tools/public-api.mjs'),
  // The typings of some peers have errors, so the exit code says nothing.
  run('npx', ['tsgo', '-p', 'test/fixtures/released', '--skipLibCheck', 'false'], { cwd: ROOT }).catch(
    (error) => {
      if (!error.stdout) throw error;
      return error;
    },
  ),
  node('node_modules/typescript/bin/tsc', '-p', 'test/fixtures/released').then(
    () => '',
    ({ stdout, message }) => stdout || message,
  ),
]);

const checks = new Checks();
for (const [index, { version, accepted }] of RELEASES.entries()) {
  const released = await readFile(join(ROOT, `test/compatibility/public-api-${version}.txt`), 'utf8');
  const acceptedLater = RELEASES.slice(index + 1).flatMap((later) => later.accepted);
  const problems = findBreakingChanges(released, current.stdout, accepted, acceptedLater);
  checks.equal(`every export and signature of ${version} is still there`, problems.length, 0);
  if (problems.length > 0)
    console.log(
      `${problems.join('\n')}\nIf a signature must change, add it with its reason to test/compatibility/accepted-changes.mjs.`,
    );
}
checks.equal('the programs that were written for the releases compile', compilerErrors, '');
checks.equal(
  'the typings compile without skipLibCheck',
  typings.stdout.match(/^dist\/.*/gm)?.join('\n') ?? '',
  '',
);
checks.finish();
