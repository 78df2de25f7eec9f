/**
 * `npm run test:chaos -- --minutes N [--seed S] [--nodes K] [--limits | --ordered | --steps | --encryption]`: runs the mix of
 * mix.spec.ts for longer, or the spec that a flag names. It uses an embedded server of its own, or RATCHET_TEST_DATABASE_URL,
 * which is then not restarted. `--limits`, `--ordered` and `--encryption` restart no server.
 * With `--mongodb`, the plain mix or that of limits or steps runs on a replica set of its own.
 * Prints the seed and the verdict; exit code 1 on a bad one.
 */
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';

const { values } = parseArgs({
  options: {
    minutes: { type: 'string' },
    seed: { type: 'string' },
    nodes: { type: 'string' },
    limits: { type: 'boolean' },
    ordered: { type: 'boolean' },
    steps: { type: 'boolean' },
    encryption: { type: 'boolean' },
    mongodb: { type: 'boolean' },
  },
});
const number = (name, fallback) => {
  const value = Number(values[name] ?? fallback);
  if (Number.isFinite(value) && value > 0) return value;
  process.stderr.write(`--${name} ${values[name]}: a number above 0\n`);
  process.exit(2);
};
const seconds = 60 * number('minutes', 1);
const seed = Math.floor(number('seed', 1 + Math.floor(Math.random() * 1_000_000)));
const nodes = Math.floor(number('nodes', 3));

const mix = ['limits', 'ordered', 'steps', 'encryption'].find((name) => values[name]) ?? 'mix';
const mongoTitle = { mix: '^plain jobs', limits: '^limits', steps: '^jobs with steps' }[mix];
if (values.mongodb && !mongoTitle) {
  process.stderr.write(`--mongodb cannot be combined with --${mix}.\n`);
  process.exit(2);
}
const spec = values.mongodb
  ? ['test/mongodb/chaos/mix.spec.ts', '-t', mongoTitle]
  : [mix === 'mix' ? 'test/chaos/every-version/mix.spec.ts' : `test/chaos/${mix}.spec.ts`];

const root = fileURLToPath(new URL('../..', import.meta.url));
const jest = spawn(
  process.execPath,
  [
    ...['--experimental-vm-modules', '--disable-warning=ExperimentalWarning', 'test/support/jest/run.mjs'],
    '--runInBand',
    ...spec,
  ],
  {
    cwd: root,
    stdio: 'inherit',
    env: {
      ...process.env,
      RATCHET_CHAOS_SECONDS: String(seconds),
      RATCHET_CHAOS_SEED: String(seed),
      RATCHET_CHAOS_NODES: String(nodes),
      RATCHET_CHAOS_OWN_SERVER: process.env.RATCHET_TEST_DATABASE_URL ? '0' : '1',
    },
  },
);
jest.on('exit', (code) => process.exit(code ?? 1));
