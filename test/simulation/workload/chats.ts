/** Adds bursts of messages, each of which interrupts the job that answers the message before. */
import { Random } from '../../support/random.js';
import { type ChatEvent, type Event, type Workload } from './workload.js';

/** It has its own random numbers, so that no other choice changes. Lower seeds have no chats, because tests rely on their workloads. */
export function addChats(workload: Workload): Workload {
  if (workload.seed < 1_000 || workload.seed % 3 !== 0) return workload;
  const choose = new Random(Math.imul(workload.seed, 0x3c6ef373));
  const message = (): ChatEvent['messages'][number] => ({
    afterMs: choose.one([0, 10, 60, 250, 700, 2_000]),
    onConflict: choose.chance(0.8) ? 'interrupt' : 'replace',
    hasUndo: choose.chance(0.5),
    ignoresSignal: choose.chance(0.4),
  });
  const chat = (_: unknown, index: number): Event => ({
    kind: 'chat',
    atMs: choose.integer(0, workload.durationMs - 1_000),
    key: `chat${index}`,
    messages: Array.from({ length: choose.integer(2, 6) }, message),
  });
  const chats = Array.from({ length: choose.integer(2, 4) }, chat);
  return { ...workload, events: [...workload.events, ...chats].sort((one, other) => one.atMs - other.atMs) };
}
