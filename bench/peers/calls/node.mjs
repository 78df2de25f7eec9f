/** A process that is measured. It loads one system, and runs the parts of a row that run.mjs asks for. */
import { setTimeout as sleep } from 'node:timers/promises';
import { now } from '../numbers.mjs';
import { cpuMicros, serve, traffic, untilClosed } from '../processes.mjs';
import { endedChildrenMicros } from '../server-cpu.mjs';
import { ROWS } from './rows/index.mjs';
import { numbers } from './rows/shapes.mjs';

const QUIET_MS = 150;
const MAX_SETTLE_MS = 3000;

traffic();
const settings = JSON.parse(process.argv[2]);
const system = await import(`./apps/${settings.system}.mjs`);

let opened;
let part;
let call;
let started;

function readMeters() {
  const { read, written } = traffic();
  return { micros: cpuMicros() + endedChildrenMicros(process.pid), bytes: read + written };
}

/** Returns what this process does for an entry of a row. */
function partOf(row, key, role) {
  const entry = row.run[key];
  if (role === 'worker') return { given: entry.worker };
  const given = entry.given ?? row.given ?? numbers;
  return { given, call: typeof entry === 'function' ? entry : entry.call };
}

serve({
  /** Without the `name` of a row, this only creates the schema. */
  async open({ url, name, key, role }) {
    const row = ROWS[name];
    part = row && partOf(row, key, role);
    const isClient = row?.isClient || (role === 'caller' && Boolean(row.run[key].worker));
    Object.assign(settings, {
      url,
      isClient,
      hasOwnPool: row?.hasOwnPool,
      moduleOptions: row?.moduleOptions,
    });
    opened = await system.open(settings);
  },
  async prepare({ pass, size }) {
    const app = Object.assign(await opened.appFor(pass), { settings });
    const items = await part.given(app, size);
    call = () => part.call(app, items, size);
  },
  /** The call must not pay for the garbage of its preparation, or for the work with which a node starts. */
  async settle() {
    globalThis.gc();
    for (const start = now(); now() - start < MAX_SETTLE_MS;) {
      const { bytes } = readMeters();
      await sleep(QUIET_MS);
      if (readMeters().bytes === bytes) return;
    }
  },
  startMeters() {
    started = readMeters();
  },
  async run() {
    const startedAt = now();
    const outcome = await call();
    return { tookMs: now() - startedAt, ...outcome?.figures };
  },
  readMeters() {
    const { micros, bytes } = readMeters();
    return { micros: micros - started.micros, bytes: bytes - started.bytes };
  },
  async close() {
    await opened.close();
    await untilClosed(settings.system, /^TCP/);
  },
});
