/** Checks that the typings of the built package compile in an app that does not set `skipLibCheck`. Needs `npm run build` before. */
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Checks, ROOT, run } from './packed.mjs';

const { exports } = JSON.parse(await readFile(join(ROOT, 'package.json'), 'utf8'));
const project = join(ROOT, '.ratchet/typings');
await mkdir(project, { recursive: true });
await writeFile(
  join(project, 'tsconfig.json'),
  JSON.stringify({
    extends: join(ROOT, 'test/packaging/tsconfig.app.json'),
    compilerOptions: { skipLibCheck: false },
    files: Object.values(exports).flatMap(({ types }) => (types ? [join(ROOT, types)] : [])),
  }),
);
// The typings of some peers have errors, so the exit code says nothing.
const { stdout } = await run('npx', ['tsgo', '-p', project], { cwd: ROOT }).catch((error) => {
  if (!error.stdout) throw error;
  return error;
});

const checks = new Checks();
checks.equal(
  'the typings compile without skipLibCheck',
  stdout.match(/^(?!node_modules\/|\.\.\/| ).+/gm)?.join('\n') ?? '',
  '',
);
checks.finish();
