/**
 * Sends a node's heartbeats from a worker thread with its own connection, so that a handler that blocks the event loop
 * does not make the node look dead. worker/heartbeat/worker-thread-beater.ts starts this script. It is plain
 * JavaScript, so that the same file works in the sources and in the built package.
 *
 * Heartbeats stop on purpose if the main thread has not updated the shared memory for `stallMs`, because a main thread
 * that hangs must not keep its jobs forever.
 */
import { parentPort, workerData } from 'node:worker_threads';
import pg from 'pg';
import { meetSession, refusesOptions } from '../connections/server-session.js';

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

const { statement, pinned, offsetMs, graceMs, stallMs, applicationName } = workerData;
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
let client;
let session;
let connecting;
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
let withOptions = true;
/**
 * The connection settings. The main thread supplies fresh settings for each connection attempt. If it does not reply in
 * time, the previous settings are used.
 */
let settings = workerData.settings;
let onSettings;

const nowMs = () => Math.floor(performance.timeOrigin + performance.now());
const read = (index) => Number(Atomics.load(shared, index));

parentPort.on('message', (message) => {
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
});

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
      const lagMs = Math.max(read(LAG), aliveAgoMs);
      const row = await send([
        offsetMs,
        asked.id,
        asked.epoch,
        graceMs,
        read(RUNNING),
        Math.min(lagMs, 2_000_000_000),
      ]);
      if (row.alive === 'true') {
        Atomics.store(shared, ACKNOWLEDGED, (BigInt(sentNaming) << TIME_BITS) | BigInt(sentAtMs));
      }
      parentPort.postMessage({ type: 'answered', reply: row, node: asked });
    } catch (error) {
      const { message, code, severity, routine, syscall, sent } = error;
      parentPort.postMessage({ type: 'failed', error: { message, code, severity, routine, syscall, sent } });
      waitMs = covered ? Math.max(0, sentAtMs + waitMs - nowMs()) : Math.min(waitMs, RETRY_MS);
    }
  }
  beating = false;
  if (stopped) return;
  timer = setTimeout(beatNow, again ? 0 : waitMs);
  again = false;
}

async function send(beatValues) {
  const limitMs = Math.min(MAX_HEARTBEAT_MS, graceMs / 3);
  client ??= await connect(limitMs);
  const used = client;
  // Compute the age of the node stats after connecting. Otherwise the time spent connecting would make the node's clock
  // appear to be behind.
  const values = [...beatValues, vitals?.text, vitals && nowMs() - vitals.takenMs];
  try {
    const { rows } = await within(limitMs, used, session.query({ ...statement, values }));
    return rows[0];
  } catch (error) {
    drop(used);
    throw error;
  }
}

async function connect(limitMs) {
  await freshSettings(limitMs);
  if (stopped) throw new Error('stopped');
  const made = new pg.Client({
    keepAlive: true,
    ...settings,
    ...(withOptions ? {} : { options: settings.givenOptions }),
    application_name: applicationName,
    connectionTimeoutMillis: Math.ceil(limitMs),
  });
  // Without an error listener, the loss of an idle connection would crash the thread.
  made.on('error', () => drop(made));
  made.on('end', () => drop(made));
  connecting = made;
  try {
    await made.connect();
    session = await within(limitMs, made, meetSession(made, pinned));
    if (stopped) throw new Error('stopped');
  } catch (error) {
    drop(made);
    if (!withOptions || !refusesOptions(error)) throw Object.assign(error, { sent: false });
    withOptions = false;
    return await connect(limitMs);
  } finally {
    connecting = undefined;
  }
  return made;
}

/**
 * Requests new connection settings from the main thread, because a password may be valid for only one connection. The
 * wait has a time limit, because a blocked main thread cannot reply.
 */
async function freshSettings(limitMs) {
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
}

function drop(used) {
  if (client === used) client = undefined;
  used.connection.stream.destroy();
}

async function within(ms, used, reply) {
  reply.catch(() => {});
  let limit;
  const silence = new Promise((_, reject) => {
    limit = setTimeout(() => {
      drop(used);
      reject(
        Object.assign(new Error(`the database did not reply to a heartbeat within ${Math.round(ms)} ms`), {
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
  if (connecting) drop(connecting);
  const used = client;
  client = undefined;
  if (used) {
    // Clear this timer afterwards. A pending timer would keep the thread alive, and so delay the shutdown.
    let limit;
    const late = new Promise((resolve) => (limit = setTimeout(resolve, 500)));
    await Promise.race([used.end().catch(() => {}), late]);
    clearTimeout(limit);
    used.connection.stream.destroy();
  }
  parentPort.postMessage({ type: 'stopped' });
  parentPort.close();
}

Atomics.store(shared, STARTED, BigInt(workerData.start));
beatNow();
