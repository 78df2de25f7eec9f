/**
 * Runs the loop of the heartbeat's worker thread. The script of each store calls `runHeartbeatLoop` with the functions
 * that reach its database, and worker/heartbeat/worker-thread-beater.ts starts that script. This file is plain
 * JavaScript, so that the same file works in the sources and in the built package.
 *
 * Heartbeats stop on purpose if the main thread has not updated the shared memory for `stallMs`, because a main thread
 * that hangs must not keep its jobs forever.
 */
import { parentPort, workerData } from 'node:worker_threads';

/**
 * The indexes of the cells in the shared memory, which must match those in worker-thread-beater.ts. Times are in
 * milliseconds on the monotonic clock of the process.
 */
const ALIVE_AT = 0;
const RUNNING = 1;
const LAG = 2;
const INTERVAL = 3;
/**
 * The index of the shared memory cell that describes the last acknowledged heartbeat. The lower bits hold the time at
 * which that heartbeat was sent. The upper bits count how often the node's id or epoch has changed (`naming`). Both
 * values are in one cell so that they are written atomically.
 */
const ACKNOWLEDGED = 4;
const STARTED = 5;
const TIME_BITS = 44n;

const RETRY_MS = 1_000;
/**
 * A connection counts as dead if a heartbeat takes longer than this. The limit is also capped at a third of the grace
 * period, which leaves time for another attempt.
 */
const MAX_HEARTBEAT_MS = 5_000;

/** How long a store's script waits for its connection to close. */
export const CLOSE_MS = 500;

const { graceMs, stallMs } = workerData;
/** The time limit for one heartbeat, and for one attempt to connect. */
export const limitMs = Math.ceil(Math.min(MAX_HEARTBEAT_MS, graceMs / 3));
const shared = new BigInt64Array(workerData.shared);
/**
 * `node` is the node's current identity (id and epoch). `naming` counts how often that identity has changed in this
 * process.
 */
let { node, naming } = workerData;
/**
 * The latest node stats from the main thread. They get stale while the main thread is blocked, so each heartbeat
 * includes their age.
 */
let { vitals } = workerData;
let connection;
let timer;
let beating = false;
let again = false;
let stopped = false;
let silent = false;
/**
 * When a heartbeat fails in this thread, the main thread sends it again. This flag is true while that works, because
 * this thread then does not need to retry quickly.
 */
let covered = false;
/**
 * The connection settings. The main thread supplies fresh settings for each connection attempt. If it does not reply in
 * time, the previous settings are used.
 */
let settings = workerData.settings;
let onSettings;

const nowMs = () => Math.floor(performance.timeOrigin + performance.now());
const read = (index) => Number(Atomics.load(shared, index));

/**
 * Sends heartbeats until the main thread asks to stop.
 *
 * @param given - Has two methods. `send(beat)` sends one heartbeat, and resolves with `{ alive, reply }`. The store's
 * `decode` gets that reply. `close()` ends the connection, and must not reject.
 */
export function runHeartbeatLoop(given) {
  connection = given;
  parentPort.on('message', onMessage);
  Atomics.store(shared, STARTED, BigInt(workerData.start));
  beatNow();
}

/** Returns the node's stats with their age. Call this after connecting, or the node's clock would appear to be behind. */
export function agedVitals() {
  return vitals && { text: vitals.text, ageMs: nowMs() - vitals.takenMs };
}

function onMessage(message) {
  if (message.type === 'settings') {
    settings = message.settings;
    onSettings?.();
  } else if (message.type === 'node') {
    ({ node, naming } = message);
    beatNow();
  } else if (message.type === 'vitals') {
    ({ vitals } = message);
  } else if (message.type === 'now') {
    beatNow();
  } else if (message.type === 'covered') {
    ({ covered } = message);
  } else if (message.type === 'stop') {
    void stop();
  }
}

function beatNow() {
  if (stopped) return;
  if (beating) {
    again = true;
    return;
  }
  clearTimeout(timer);
  void beat();
}

async function beat() {
  beating = true;
  const aliveAgoMs = nowMs() - read(ALIVE_AT);
  let waitMs = read(INTERVAL);
  if (aliveAgoMs > stallMs) {
    if (!silent) parentPort.postMessage({ type: 'silent', aliveAgoMs });
    silent = true;
    waitMs = Math.min(waitMs, RETRY_MS);
  } else {
    silent = false;
    const sentAtMs = nowMs();
    // Remember which node id and epoch this heartbeat is for. The node may get a new epoch before the reply arrives,
    // and the reply says nothing about that new epoch.
    const asked = node;
    const sentNaming = naming;
    try {
      const lagMs = Math.min(Math.max(read(LAG), aliveAgoMs), 2_000_000_000);
      const { alive, reply } = await connection.send({ node: asked, graceMs, running: read(RUNNING), lagMs });
      if (alive) {
        Atomics.store(shared, ACKNOWLEDGED, (BigInt(sentNaming) << TIME_BITS) | BigInt(sentAtMs));
      }
      parentPort.postMessage({ type: 'answered', reply, node: asked });
    } catch (error) {
      const { name, message, code, severity, routine, syscall, sent } = error;
      parentPort.postMessage({
        type: 'failed',
        error: { name, message, code, severity, routine, syscall, sent },
      });
      waitMs = covered ? Math.max(0, sentAtMs + waitMs - nowMs()) : Math.min(waitMs, RETRY_MS);
    }
  }
  beating = false;
  if (stopped) return;
  timer = setTimeout(beatNow, again ? 0 : waitMs);
  again = false;
}

/**
 * Requests new connection settings from the main thread, because a password may be valid for only one connection. The
 * wait has a time limit, because a blocked main thread cannot reply.
 */
export async function freshSettings() {
  await new Promise((resolve) => {
    const limit = setTimeout(resolve, settings ? Math.min(500, limitMs) : limitMs);
    onSettings = () => {
      clearTimeout(limit);
      resolve();
    };
    parentPort.postMessage({ type: 'settings?' });
  });
  onSettings = undefined;
  if (!settings) {
    const error = new Error('the heartbeat thread did not receive the connection settings in time');
    throw Object.assign(error, { sent: false });
  }
  if (stopped) throw new Error('stopped');
  return settings;
}

/** Rejects if `reply` takes longer than `ms`. The caller must then drop its connection. */
export async function within(ms, reply) {
  reply.catch(() => {});
  let limit;
  const silence = new Promise((_, reject) => {
    limit = setTimeout(() => {
      reject(
        Object.assign(new Error(`the database did not reply to a heartbeat within ${ms} ms`), {
          code: 'ETIMEDOUT',
        }),
      );
    }, ms);
  });
  try {
    return await Promise.race([reply, silence]);
  } finally {
    clearTimeout(limit);
  }
}

async function stop() {
  stopped = true;
  clearTimeout(timer);
  onSettings?.();
  await connection.close();
  parentPort.postMessage({ type: 'stopped' });
  parentPort.close();
}
