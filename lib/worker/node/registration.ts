import { randomBytes, randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { failureHandlersOf } from '../../jobs/job-failure.js';
import type { AnnotatedSchedule } from '../../jobs/recurrence.js';
import { disabledPriorities, type ServedLane } from '../../settings/lanes.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { NODE_ID_LENGTH } from '../../support/input/values.js';
import type { NodeRef, NodeRegistration } from '../../store/membership.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import type { StoreRetries } from '../store-retries.js';
import type { NodeBasics } from '../node-basics.js';

/** The other process, where the database knows it. */
export type OtherProcess = { readonly host: string; readonly pid: number } | undefined;

type NodeDescription = Omit<NodeRegistration, 'id' | 'host' | 'pid' | 'process' | 'cordoned'>;

export interface RegistrationParts extends Pick<NodeBasics, 'events' | 'logger'> {
  readonly id: string;
  readonly description: NodeDescription;
  /** Somebody has drained this process by hand: it stays so under another epoch. */
  readonly isDrainedByHand: () => boolean;
  readonly store: NodeRegistry;
  readonly retries: StoreRetries;
  /** The node has another id from now on. */
  readonly onRenamed: (node: NodeRef) => void;
}

/**
 * Who this process is in the database. It registers under its id once, and never takes the id back from a process that
 * registered after it, because two live ones that both insisted would depose each other for ever: it goes on under an id of
 * its own. That an id is gone says nothing about the buckets that were opened under it: each is lost when the database says so.
 */
export class Registration {
  readonly #process = randomUUID();
  readonly #past: NodeRef[] = [];
  #node: NodeRef | undefined;
  #renaming: Promise<NodeRef> | undefined;

  constructor(private readonly parts: RegistrationParts) {}

  /** Undefined until registered. */
  get node(): NodeRef | undefined {
    return this.#node;
  }

  /** All that this process has been. */
  get all(): readonly NodeRef[] {
    return this.#node ? [...this.#past, this.#node] : this.#past;
  }

  async first(): Promise<NodeRef> {
    this.#node = await this.#register(this.parts.id);
    return this.#node;
  }

  /** What to be instead of `old`, which another process has taken: one new id, however many buckets notice, and however late. */
  instead(old: NodeRef, by: OtherProcess): Promise<NodeRef> {
    if (this.#node && old !== this.#node) return Promise.resolve(this.#node);
    this.#renaming ??= this.#rename(old, by).finally(() => (this.#renaming = undefined));
    return this.#renaming;
  }

  async #rename(old: NodeRef, by: OtherProcess): Promise<NodeRef> {
    const again = by ? undefined : await this.#return(old.id);
    const node = again ?? (await this.#register(ownId(old.id)));
    this.#past.push(old);
    this.#node = node;
    const { logger, onRenamed } = this.parts;
    if (again)
      logger.warn(`the row of node ${old.id} was gone (declared dead, or deleted): it registered again`);
    else void this.#tellClash(old, node, by);
    onRenamed(node);
    return node;
  }

  /** Never rejects. Nobody waits for a line of the log. */
  async #tellClash(old: NodeRef, node: NodeRef, by: OtherProcess): Promise<void> {
    const other = by ?? (await this.#holderOf(old.id));
    const who = other ? ` (host ${other.host}, pid ${other.pid})` : '';
    this.parts.logger.error(
      `another process registered as node ${old.id}${who}; this one goes on as ${node.id}; give each process a nodeId of its own`,
    );
  }

  async #register(id: string): Promise<NodeRef> {
    const { store, retries } = this.parts;
    return this.#registered(
      await retries.until('registration', () => store.registerNode(this.#registrationOf(id))),
    );
  }

  /** For a line of the log, so that a failure costs no more than that. */
  async #holderOf(id: string): Promise<OtherProcess> {
    const nodes = await this.parts.store.nodes().catch(() => []);
    return nodes.find((node) => node.id === id);
  }

  /** Under the same id, while no other process has it. */
  async #return(id: string): Promise<NodeRef | undefined> {
    const { store, retries } = this.parts;
    const node = await retries.until('registration', () => store.returnNode(this.#registrationOf(id)));
    return node && this.#registered(node);
  }

  #registrationOf(id: string): NodeRegistration {
    const { description, isDrainedByHand } = this.parts;
    return {
      id,
      host: hostname(),
      pid: process.pid,
      process: this.#process,
      ...description,
      cordoned: isDrainedByHand(),
    };
  }

  #registered(node: NodeRef): NodeRef {
    this.parts.events.emit('registered', { node: node.id, epoch: node.epoch });
    return node;
  }
}

/** Returns what a node tells the cluster about the work that it can do. */
export function describeNode(
  version: string,
  settings: WorkerSettings,
  lanes: readonly ServedLane[],
  handlers: readonly RegisteredHandler[],
  schedules: readonly AnnotatedSchedule[],
): NodeDescription {
  return {
    version,
    lanes: lanes.map(({ lane }) => lane),
    handlers: handlers.map(({ definition }) => definition.name),
    failureHandlers: failureHandlersOf(handlers),
    schedules: schedules.map(({ spec }) => spec.id),
    disabled: disabledPriorities(lanes),
    graceMs: settings.heartbeat.graceMs,
    profile: {
      steps: true,
      hashedKeys: true,
      permitGraceMs: settings.permitGraceMs,
      versions: handlers.map(({ definition }) => definition.version),
      slots: settings.concurrency,
      lanes: lanes.map(({ lane, concurrency, reserved }) => ({ lane, concurrency, reserved })),
    },
  };
}

function ownId(id: string): string {
  const tail = `~${randomBytes(4).toString('hex')}`;
  return id.replace(/~[0-9a-f]{8}$/, '').slice(0, NODE_ID_LENGTH - tail.length) + tail;
}
