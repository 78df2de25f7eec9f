/**
 * Encodes and decodes the messages between nodes, and merges messages that are waiting to be sent.
 * `BroadcastCoordinator` uses this. Anyone can write to a channel, so every incoming field must be validated.
 *
 * The SQL function `enqueue` writes a wakeup in this format. That function is part of a released migration, so nodes must
 * keep reading the format.
 */
import { JOB_LIMITS } from '../../jobs/rules/job-rules.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type {
  Availability,
  ClusterSignal,
  Wakeup,
  WakeupHint,
} from '../../store/nodes/cluster-coordinator.js';
import { splitBySize } from '../../support/collections/split-by-size.js';
import { MAX_TICKET } from '../cluster-messages.js';
import { fieldsOf } from '../../support/input/reader.js';

/** A message that one process sends to the other processes. */
export type CoordinatorMessage = ({ readonly kind: 'wakeup' } & Wakeup) | Notice;

/** Any message other than a wakeup. */
type Notice = ClusterSignal | ({ readonly kind: 'availability' } & Availability);

/** The content of one string on the transport: the sender and a batch of messages. */
export interface Envelope {
  /** A random token that identifies the sending process. The node id is not used, because ids can repeat or change. */
  readonly from: string;
  readonly messages: readonly CoordinatorMessage[];
}

const VERSION = 1;
/**
 * The maximum length of `source`. A node id has up to 64 characters, plus a suffix if two processes use the same id.
 */
const SOURCE_LENGTH = 200;
const ID_LENGTH = 64;

/**
 * Packs the messages into as few strings as possible, each at most `maxBytes` long. A message that is too large by
 * itself is dropped, which is safe because messages are only hints.
 */
export function encode({ from, messages }: Envelope, maxBytes: number): string[] {
  const head = `{"v":${String(VERSION)},"from":${JSON.stringify(from)},"messages":[`;
  const tail = ']}';
  const availableBytes = maxBytes - Buffer.byteLength(head) - tail.length;
  const bytesWithComma = (part: string): number => Buffer.byteLength(part) + 1;
  const parts = messages
    // Copy each message to an object without a prototype, because the app may have added `toJSON` to
    // `Object.prototype`. Messages are flat, so a shallow copy is enough.
    .map((message) => JSON.stringify({ __proto__: null, ...message }))
    .filter((part) => bytesWithComma(part) <= availableBytes);
  return splitBySize(parts, bytesWithComma, availableBytes).map((some) => head + some.join(',') + tail);
}

/**
 * Parses a string from the transport. Returns `undefined` if the string is not a Ratchet envelope, since anyone can
 * write to a channel. Invalid messages, and messages of a kind that this version does not know, are left out.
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

/**
 * Validates a message, and returns a copy with only the known fields. Returns `undefined` if a required field is
 * invalid.
 */
export function readMessage(value: unknown): CoordinatorMessage | undefined {
  const { kind, lane, source, group, hasFreeSlots, jobId, claimSeq } = fieldsOf(value);
  if (!isText(source, SOURCE_LENGTH)) return undefined;
  if (kind === 'wakeup') {
    const { priority, dueInMs, behind, ticket, hasLimits } = fieldsOf(value);
    if (!isText(lane, JOB_LIMITS.laneLength) || !isRank(priority)) return undefined;
    return {
      kind,
      lane,
      priority,
      source,
      ...(typeof dueInMs === 'number' && dueInMs > 0 ? { dueInMs } : {}),
      ...(behind === true ? { behind } : {}),
      ...(isTicket(ticket) ? { ticket } : {}),
      ...(hasLimits === true ? { hasLimits } : {}),
    };
  }
  if (kind === 'availability') {
    if (!isText(lane, JOB_LIMITS.laneLength) || !isText(group, ID_LENGTH)) return undefined;
    return { kind, source, lane, group, hasFreeSlots: hasFreeSlots === true };
  }
  if (!isSignalKind(kind) || !isText(jobId, ID_LENGTH)) return undefined;
  return { kind, source, jobId, ...(isText(claimSeq, ID_LENGTH) ? { claimSeq } : {}) };
}

function isSignalKind(kind: unknown): kind is ClusterSignal['kind'] {
  return kind === 'cancel' || kind === 'awaited' || kind === 'ended';
}

function isText(value: unknown, maxLength: number): value is string {
  return typeof value === 'string' && value.length > 0 && value.length <= maxLength;
}

function isTicket(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= MAX_TICKET;
}

function isRank(value: unknown): value is PriorityRank {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= 4;
}

/**
 * The maximum number of wakeups, and of signals, that are kept while the transport is down. Dropping the rest is safe,
 * because messages are only hints.
 */
const MAX_PENDING = 1_000;

interface PendingWakeup extends Omit<Wakeup, keyof WakeupHint> {
  /**
   * When the job is due, on the monotonic clock, or 0 if it is due now. An absolute time stays correct while the wakeup
   * waits to be sent.
   */
  readonly dueAtMs: number;
  readonly behind: boolean;
  readonly ticket: number | undefined;
  readonly hasLimits: boolean;
}

/**
 * The messages that are waiting to be sent. All wakeups for a lane are merged into one, and duplicate signals are kept
 * only once. Above `MAX_PENDING`, the oldest messages are dropped.
 */
export class PendingMessages {
  #wakeups = new Map<string, PendingWakeup>();
  #signals = new Map<string, Notice>();

  get size(): number {
    return this.#wakeups.size + this.#signals.size;
  }

  add(message: CoordinatorMessage, nowMs: number): void {
    if (message.kind === 'wakeup') {
      const { lane } = message;
      put(this.#wakeups, lane, mergeWakeups(this.#wakeups.get(lane), pendingOf(message, nowMs)));
    } else {
      put(this.#signals, keyOf(message), message);
    }
  }

  /**
   * Removes and returns all pending messages. Signals come first, because they concern jobs that are already running.
   */
  take(nowMs: number): readonly CoordinatorMessage[] {
    const messages = [
      ...this.#signals.values(),
      ...[...this.#wakeups.values()].map((wakeup) => messageOf(wakeup, nowMs)),
    ];
    this.#wakeups = new Map();
    this.#signals = new Map();
    return messages;
  }

  /**
   * Puts back the messages of a failed send. They go before any newer messages, so they are the first to be dropped if
   * too many messages are pending.
   */
  putBack(messages: readonly CoordinatorMessage[], nowMs: number): void {
    const since = this.take(nowMs);
    for (const message of [...messages, ...since]) this.add(message, nowMs);
  }
}

function keyOf(signal: Notice): string {
  if (signal.kind === 'availability') return `${signal.kind} ${signal.lane}`;
  return `${signal.kind} ${signal.jobId} ${signal.claimSeq ?? ''}`;
}

/** Stores a value as the newest entry of the map. Drops the oldest entry if the map exceeds `MAX_PENDING`. */
function put<Value>(into: Map<string, Value>, key: string, value: Value): void {
  into.delete(key);
  into.set(key, value);
  if (into.size > MAX_PENDING) into.delete(into.keys().next().value as string);
}

function pendingOf(
  { lane, priority, source, dueInMs = 0, behind = false, ticket, hasLimits = false }: Wakeup,
  nowMs: number,
): PendingWakeup {
  return { lane, priority, source, behind, ticket, hasLimits, dueAtMs: dueInMs > 0 ? nowMs + dueInMs : 0 };
}

function mergeWakeups(earlier: PendingWakeup | undefined, later: PendingWakeup): PendingWakeup {
  if (!earlier) return later;
  return {
    ...later,
    priority: earlier.priority > later.priority ? earlier.priority : later.priority,
    dueAtMs: Math.min(earlier.dueAtMs, later.dueAtMs),
    behind: earlier.behind || later.behind,
    hasLimits: earlier.hasLimits || later.hasLimits,
    ticket: earlier.ticket === undefined ? undefined : later.ticket,
  };
}

function messageOf(
  { lane, priority, source, dueAtMs, behind, ticket, hasLimits }: PendingWakeup,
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
    ...(ticket === undefined ? {} : { ticket }),
    ...(hasLimits ? { hasLimits } : {}),
  };
}
