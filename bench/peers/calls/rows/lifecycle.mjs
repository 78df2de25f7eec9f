/** The start of the app and of the command, and an app that has nothing to do. The bytes of a new process are not counted. */
import { execFile } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { each, range } from './shapes.mjs';

/** A node polls more often for a moment after its start. */
const SETTLE_MS = 3000;

const runNode = (parameters, env) =>
  promisify(execFile)(process.execPath, parameters, { env: { ...process.env, ...env } });

const idle = (lanes) => ({
  async given({ define, work }) {
    const laneOf = (n) => (n % lanes === 0 ? 'default' : `lane-${n % lanes}`);
    await Promise.all(range(300).map((n) => work(() => {}, define(`job-${n}`, { lane: laneOf(n) }))));
    await sleep(SETTLE_MS);
  },
  call: (_app, _items, seconds) => sleep(seconds * 1000),
});

export const LIFECYCLE = {
  'app.idle': {
    size: 6,
    unit: 'seconds with 300 handlers in 30 lanes',
    skipsWarmUp: true,
    rankBy: 'statements',
    goals: [{ figure: 'statements', atMost: 2, of: 'ratchet/one-lane' }],
    run: { ratchet: idle(30), 'ratchet/one-lane': idle(1) },
  },
  'command.help': {
    size: 3,
    unit: 'runs',
    isClient: true,
    goals: [{ figure: 'nodeCpu', atMost: 200, isForEach: true }],
    run: { ratchet: each(({ bin }) => runNode([bin, '--help'])), plain: each(() => runNode(['--eval', ''])) },
  },
};
