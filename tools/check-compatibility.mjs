/**
 * Checks the built package against the last release: no export or signature has disappeared, and a program that was written for that
 * release still compiles. Needs `npm run build` before.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ACCEPTED_CHANGES } from '../test/compatibility/accepted-changes.mjs';
import { findBreakingChanges } from './api-changes.mjs';
import { Checks, ROOT, run } from './packed.mjs';

const node = (...parameters) => run(process.execPath, parameters, { cwd: ROOT, maxBuffer: 2 ** 26 });

const [released, current, compilerErrors] = await Promise.all([
  readFile(join(ROOT, 'test/compatibility/public-api.txt'), 'utf8'),
  node('tools/public-api.mjs'),
  node('node_modules/typescript/bin/tsc', '-p', 'test/fixtures/released').then(
    () => '',
    ({ stdout, message }) => stdout || message,
  ),
]);

const checks = new Checks();
const problems = findBreakingChanges(released, current.stdout, ACCEPTED_CHANGES);
checks.equal('every export and signature of the last release is still there', problems.length, 0);
if (problems.length > 0)
  console.log(
    `${problems.join('\n')}\nIf a signature must change, add it with its reason to test/compatibility/accepted-changes.mjs.`,
  );
checks.equal('a program that was written for the last release compiles', compilerErrors, '');
checks.finish();
