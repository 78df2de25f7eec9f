/** Both ends of the channel between a runner and a process that it measures, and the meters inside that process. */
import { fork } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { now, sum } from './numbers.mjs';

const CLOSE_TIMEOUT_MS = 3000;

/** Forks a script that calls `serve`. `ask` calls one of its commands. */
export async function startNode(script, name, settings) {
  const child = fork(script, [JSON.stringify(settings)], {
    execArgv: ['--expose-gc'],
    // Without this variable, graphile-worker writes a log line for each job.
    env: { ...process.env, NO_LOG_SUCCESS: '1' },
  });
  const asked = new Map();
  let lastId = 0;
  child.on('message', ({ id, value }) => {
    asked.get(id).resolve(value);
    asked.delete(id);
  });
  const exited = once(child, 'exit').then(([code, signal]) => {
    for (const { reject } of asked.values())
      reject(new Error(`a process of ${name} ended with ${signal ?? code}`));
  });
  const ask = (command, argument) =>
    new Promise((resolve, reject) => {
      asked.set(++lastId, { resolve, reject });
      child.send({ id: lastId, command, argument }, (error) => error && reject(error));
    });
  await ask('ready');
  return {
    ask,
    stop() {
      child.kill('SIGKILL');
      return exited;
    },
  };
}

/** Runs the commands that the runner sends. A command that fails ends the process with its error. */
export function serve(ownCommands) {
  const inspector = new Session();
  const commands = {
    ...ownCommands,
    ready() {},
    async startProfile() {
      inspector.connect();
      await inspector.post('Profiler.enable');
      await inspector.post('Profiler.start');
    },
    async saveProfile(file) {
      writeFileSync(file, JSON.stringify((await inspector.post('Profiler.stop')).profile));
      inspector.disconnect();
    },
  };
  process.on('message', async ({ id, command, argument }) =>
    process.send({ id, value: await commands[command](argument) }),
  );
  process.on('disconnect', () => process.exit());
}

/** Waits until the process has no more resources of the `kinds`, which would disturb the round of another system. */
export async function untilClosed(name, kinds) {
  for (const start = now(); ; await sleep(10)) {
    const open = process.getActiveResourcesInfo().filter((kind) => kinds.test(kind));
    if (open.length === 0) return;
    if (now() - start > CLOSE_TIMEOUT_MS)
      throw new Error(`${name} was closed, but still has ${open.join(', ')}.`);
  }
}

export function cpuMicros() {
  const { user, system } = process.cpuUsage();
  return user + system;
}

let sockets;

/** Counts the bytes that the main thread has read and written on the connections that it opened after the first call. */
export function traffic() {
  if (!sockets) subscribe('net.client.socket', ({ socket }) => sockets.push(socket));
  sockets ??= [];
  return {
    read: sum(sockets.map((socket) => socket.bytesRead)),
    written: sum(sockets.map((socket) => socket.bytesWritten)),
  };
}
