/** Messages between nodes: their text on the wire, and how those that wait to be sent are merged. */
import { JOB_LIMITS } from '../../jobs/job-rules.js';
import type { PriorityRank } from '../../jobs/priority.js';
import type { ClusterSignal, JobSignal, Wakeup, WakeupHint } from '../../store/cluster-coordinator.js';
import { splitBySize } from '../../support/collections/split-by-size.js';

/** What one process tells the others. */
export type CoordinatorMessage = ({ readonly kind: 'wakeup' } & Wakeup) | ClusterSignal;

/** A text as it travels: who sent it, and what it says. */
export interface Envelope {
  /** A random word for each process: node ids may repeat for a while, and change. */
  readonly from: string;
  readonly messages: readonly CoordinatorMessage[];
}

const VERSION = 1;
/** Node ids have 64 characters, and a suffix when two processes have the same one. */
const SOURCE_LENGTH = 200;
const ID_LENGTH = 64;

/**
 * As few texts as they fit in, none longer than `maxBytes`. A message that does not fit alone is left out: it is a hint.
 */
export function encode({ from, messages }: Envelope, maxBytes: number): string[] {
  const head = `{"v":${String(VERSION)},"from":${JSON.stringify(from)},"messages":[`;
  const tail = ']}';
  const room = maxBytes - Buffer.byteLength(head) - tail.length;
  const bytesWithComma = (part: string): number => Buffer.byteLength(part) + 1;
  const parts = messages
    // Flat, and without a prototype, on which the application may have put a toJSON.
    .map((message) => JSON.stringify({ __proto__: null, ...message }))
    .filter((part) => bytesWithComma(part) <= room);
  return splitBySize(parts, bytesWithComma, room).map((some) => head + some.join(',') + tail);
}

/**
 * Undefined for what is none of ours: anybody may write to a channel. A message of a kind that this version does not know is
 * left out.
 */
export function decode(text: string): Envelope | undefined {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    return undefined;
  }
  const { v, from, messages } = fieldsOf(value);
  if (v !== VERSION || !isText(from, ID_LENGTH) || !Array.isArray(messages)) return undefined;
  return { from, messages: messages.map(readMessage).filter((message) => message !== undefined) };
}

/** A message by its known fields; undefined when one of them is not what it should be. */
export function readMessage(value: unknown): CoordinatorMessage | undefined {
  const { kind, lane, priority, source, dueInMs, behind, jobId, claimSeq } = fieldsOf(value);
  if (!isText(source, SOURCE_LENGTH)) return undefined;
  if (kind === 'wakeup') {
    if (!isText(lane, JOB_LIMITS.laneLength) || !isRank(priority)) return undefined;
    return {
      kind,
      lane,
      priority,
      source,
      ...(typeof dueInMs === 'number' && dueInMs > 0 ? { dueInMs } : {}),
      ...(behind === true ? { behind } : {}),
    };
  }
  if (kind === 'hungry') return isText(lane, JOB_LIMITS.laneLength) ? { kind, source, lane } : undefined;
  if (!isSignalKind(kind) || !isText(jobId, ID_LENGTH)) return undefined;
  return { kind, source, jobId, ...(isText(claimSeq, ID_LENGTH) ? { claimSeq } : {}) };
}

function fieldsOf(value: unknown): Record<string, unknown> {
  return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {};
}

function isSignalKind(kind: unknown): kind is JobSignal['kind'] {
  return kind === 'cancel' || kind === 'awaited' || kind === 'ended';
}

function isText(value: unknown, maxLength: number): value is string {
  return typeof value === 'string' && value.length > 0 && value.length <= maxLength;
}

function isRank(value: unknown): value is PriorityRank {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= 4;
}

/** More lanes, or signals, than this are not kept while the transport is away: they are hints. */
const MOST = 1_000;

interface PendingWakeup extends Omit<Wakeup, keyof WakeupHint> {
  /** On the monotonic clock: what waits here is due no later for it. 0 is now. */
  readonly dueAtMs: number;
  readonly behind: boolean;
}

/**
 * What is to be told next: one wakeup for each lane, however many were asked for, and each signal once. Bounded: the oldest are
 * forgotten.
 */
export class PendingMessages {
  #wakeups = new Map<string, PendingWakeup>();
  #signals = new Map<string, ClusterSignal>();

  get size(): number {
    return this.#wakeups.size + this.#signals.size;
  }

  add(message: CoordinatorMessage, nowMs: number): void {
    if (message.kind === 'wakeup') {
      const { lane } = message;
      put(this.#wakeups, lane, merged(this.#wakeups.get(lane), pendingOf(message, nowMs)));
    } else {
      put(this.#signals, keyOf(message), message);
    }
  }

  /** Everything, signals first: they are about work that runs. Nothing is pending then. */
  take(nowMs: number): readonly CoordinatorMessage[] {
    const messages = [
      ...this.#signals.values(),
      ...[...this.#wakeups.values()].map((wakeup) => messageOf(wakeup, nowMs)),
    ];
    this.#wakeups = new Map();
    this.#signals = new Map();
    return messages;
  }

  /** Takes back what could not be told. It is older than what has come since, so it is the first to be forgotten. */
  giveBack(messages: readonly CoordinatorMessage[], nowMs: number): void {
    const since = this.take(nowMs);
    for (const message of [...messages, ...since]) this.add(message, nowMs);
  }
}

function keyOf(signal: ClusterSignal): string {
  if (signal.kind === 'hungry') return `${signal.kind} ${signal.lane}`;
  return `${signal.kind} ${signal.jobId} ${signal.claimSeq ?? ''}`;
}

/** As the newest; beyond the limit the oldest goes. */
function put<Value>(into: Map<string, Value>, key: string, value: Value): void {
  into.delete(key);
  into.set(key, value);
  if (into.size > MOST) into.delete(into.keys().next().value as string);
}

function pendingOf(
  { lane, priority, source, dueInMs = 0, behind = false }: Wakeup,
  nowMs: number,
): PendingWakeup {
  return { lane, priority, source, behind, dueAtMs: dueInMs > 0 ? nowMs + dueInMs : 0 };
}

function merged(one: PendingWakeup | undefined, other: PendingWakeup): PendingWakeup {
  if (!one) return other;
  return {
    ...other,
    priority: one.priority > other.priority ? one.priority : other.priority,
    dueAtMs: Math.min(one.dueAtMs, other.dueAtMs),
    behind: one.behind || other.behind,
  };
}

function messageOf(
  { lane, priority, source, dueAtMs, behind }: PendingWakeup,
  nowMs: number,
): CoordinatorMessage {
  const dueInMs = Math.ceil(dueAtMs - nowMs);
  return {
    kind: 'wakeup',
    lane,
    priority,
    source,
    ...(dueInMs > 0 ? { dueInMs } : {}),
    ...(behind ? { behind } : {}),
  };
}
