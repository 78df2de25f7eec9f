/**
 * Sends a node's heartbeats from a worker thread with its own connection, so that a handler that blocks the event loop
 * does not make the node look dead. worker/heartbeat/worker-thread-beater.ts starts this script. It is plain
 * JavaScript, so that the same file works in the sources and in the built package.
 */
import { workerData } from 'node:worker_threads';
import pg from 'pg';
import {
  agedVitals,
  CLOSE_MS,
  freshSettings,
  limitMs,
  runHeartbeatLoop,
  within,
} from '../../../store/nodes/heartbeat-loop.js';
import { meetSession, refusesOptions } from '../connections/server-session.js';

const { statement, pinned, offsetMs, applicationName } = workerData;
let client;
let session;
let connecting;
let stopped = false;
let withOptions = true;

async function send({ node, graceMs, running, lagMs }) {
  client ??= await connect();
  const used = client;
  const vitals = agedVitals();
  const values = [offsetMs, node.id, node.epoch, graceMs, running, lagMs, vitals?.text, vitals?.ageMs];
  try {
    const { rows } = await within(limitMs, session.query({ ...statement, values }));
    return { alive: rows[0].alive === 'true', reply: rows[0] };
  } catch (error) {
    drop(used);
    throw error;
  }
}

async function connect() {
  const settings = await freshSettings();
  const made = new pg.Client({
    keepAlive: true,
    ...settings,
    ...(withOptions ? {} : { options: settings.givenOptions }),
    application_name: applicationName,
    connectionTimeoutMillis: limitMs,
  });
  // Without an error listener, the loss of an idle connection would crash the thread.
  made.on('error', () => drop(made));
  made.on('end', () => drop(made));
  connecting = made;
  try {
    await made.connect();
    session = await within(limitMs, meetSession(made, pinned));
    if (stopped) throw new Error('stopped');
  } catch (error) {
    drop(made);
    if (!withOptions || !refusesOptions(error)) throw Object.assign(error, { sent: false });
    withOptions = false;
    return await connect();
  } finally {
    connecting = undefined;
  }
  return made;
}

function drop(used) {
  if (client === used) client = undefined;
  used.connection.stream.destroy();
}

async function close() {
  stopped = true;
  if (connecting) drop(connecting);
  const used = client;
  if (!used) return;
  await within(CLOSE_MS, used.end()).catch(() => {});
  drop(used);
}

runHeartbeatLoop({ send, close });
