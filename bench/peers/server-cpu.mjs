/** Reads the CPU time of a server on this machine from Linux's /proc. Without /proc, the time is NaN. */
import { readdirSync, readFileSync } from 'node:fs';
import { sum } from './numbers.mjs';

const MICROS_PER_TICK = 10_000;

/** Returns the CPU time that a process and its children have used, including children that have ended. */
export function cpuMicros(pid) {
  for (;;) {
    const server = statOf(pid);
    if (!server) return NaN;
    const processes = readdirSync('/proc')
      .filter(Number)
      .map(statOf)
      .filter((stat) => stat?.pid === pid || stat?.parent === pid);
    const micros = sum(processes.map((stat) => ownMicros(stat) + stat.endedChildrenTicks * MICROS_PER_TICK));
    // A child that ended during the scan may have been counted twice or not at all.
    if (statOf(pid)?.endedChildrenTicks === server.endedChildrenTicks) return micros;
  }
}

/** Returns the CPU time of one process, including its threads that have ended, in steps of 10 ms. */
export function processMicros(pid) {
  return (statOf(pid)?.ticks ?? NaN) * MICROS_PER_TICK;
}

/** Returns the CPU time of the children that a process has waited for, in steps of 10 ms. */
export function endedChildrenMicros(pid) {
  return (statOf(pid)?.endedChildrenTicks ?? NaN) * MICROS_PER_TICK;
}

/**
 * Returns the process id of PostgreSQL's main process, or `undefined` if the server is on another machine or in a
 * container. The process id of a backend proves nothing by itself, so the title of that process must name the client.
 */
export function localPostmaster(backendPid, clientPort) {
  const title = readProc(`${backendPid}/cmdline`);
  const isOurs =
    title?.startsWith('postgres: ') && title.includes(clientPort ? `(${clientPort})` : '[local]');
  return isOurs ? statOf(backendPid)?.parent : undefined;
}

/** Prefers the scheduler's nanoseconds, because a tick of 10 ms is more than a backend uses in a quiet round. */
function ownMicros({ pid, ticks }) {
  const threads = readProc(`${pid}/task`, readdirSync) ?? [];
  const nanos = sum(threads.map((id) => Number.parseInt(readProc(`${pid}/task/${id}/schedstat`))));
  return nanos > 0 ? nanos / 1000 : ticks * MICROS_PER_TICK;
}

function statOf(pid) {
  const fields = readProc(`${pid}/stat`)?.split(') ').at(-1).split(' ').map(Number);
  if (!fields) return undefined;
  return {
    pid: Number(pid),
    parent: fields[1],
    ticks: fields[11] + fields[12],
    endedChildrenTicks: fields[13] + fields[14],
  };
}

/** Returns `undefined` if the process has ended. */
function readProc(path, read = readFileSync) {
  try {
    return read(`/proc/${path}`, 'utf8');
  } catch {
    return undefined;
  }
}
