/**
 * Registers this process as a node in the store, and registers it again if its row is removed or another process takes
 * its id. `WorkerNode` and `NodeBuckets` call this. A process never takes an id back from a process that registered
 * later.
 */
import { randomBytes, randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { NODE_ID_LENGTH } from '../../support/input/values.js';
import type { NodeRef, NodeRegistration } from '../../store/nodes/membership.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import type { NodeDescription } from './node-description.js';
import type { StoreRetries } from '../basics/store-retries.js';
import type { NodeBasics } from '../basics/node-basics.js';

/** The process that has taken this node's id. Undefined if the database does not know such a process. */
export type OtherProcess = { readonly host: string; readonly pid: number } | undefined;

export interface RegistrationParts extends Pick<NodeBasics, 'events' | 'logger'> {
  readonly id: string;
  readonly describe: () => NodeDescription;
  /** Returns true if an operator has drained this node. The node stays drained when it registers again. */
  readonly isDrainedByHand: () => boolean;
  readonly store: NodeRegistry;
  readonly retries: StoreRetries;
  /** Called when the node has registered again, with a new id or epoch. */
  readonly onRenamed: (node: NodeRef) => void;
}

/**
 * The identity of this process in the database. If a later process registers with the same node id, this process
 * continues under a new id. If it took the old id back, the two processes would take the id from each other for ever.
 *
 * Buckets that were opened under the old id are not closed here. The database reports the loss of each bucket
 * separately.
 */
export class Registration {
  readonly #process = randomUUID();
  readonly #past: NodeRef[] = [];
  #node: NodeRef | undefined;
  #renaming: Promise<NodeRef> | undefined;
  #areSchedulesSaved = false;

  constructor(private readonly parts: RegistrationParts) {}

  /**
   * The node's current id, and its epoch, which tells registrations with the same id apart. Undefined until the node is
   * registered.
   */
  get node(): NodeRef | undefined {
    return this.#node;
  }

  /** Every identity (node id and epoch) under which this process has been registered. */
  get all(): readonly NodeRef[] {
    return this.#node ? [...this.#past, this.#node] : this.#past;
  }

  async register(): Promise<NodeRef> {
    this.#node = await this.#register(this.parts.id);
    return this.#node;
  }

  /** Writes the node's current description. */
  async update(): Promise<void> {
    if (this.#node) await this.parts.store.updateNode(this.#node, this.#registrationOf(this.#node.id));
  }

  /** Records that the node has saved its `@Recurring` schedules, which lets the dormant ones wake. */
  async confirmSchedules(): Promise<void> {
    this.#areSchedulesSaved = true;
    // A registration that is in flight still says that the schedules are unsaved.
    await this.#renaming;
    await this.update();
  }

  /**
   * Replaces the registration `old`, which is no longer valid, and returns the new one. The node registers only once
   * for each `old`, even if many buckets report the loss, or report it late.
   */
  replace(old: NodeRef, by: OtherProcess): Promise<NodeRef> {
    if (this.#node && old !== this.#node) return Promise.resolve(this.#node);
    this.#renaming ??= this.#rename(old, by).finally(() => (this.#renaming = undefined));
    return this.#renaming;
  }

  async #rename(old: NodeRef, by: OtherProcess): Promise<NodeRef> {
    const again = by ? undefined : await this.#registerAgain(old.id);
    const node = again ?? (await this.#register(uniqueIdFrom(old.id)));
    this.#past.push(old);
    this.#node = node;
    const { logger, onRenamed } = this.parts;
    if (again) logger.warn('NODE_REGISTERED_AGAIN', { node: old.id });
    else void this.#logIdConflict(old, node, by);
    onRenamed(node);
    return node;
  }

  /** Logs that another process uses the same node id. Never rejects, because the caller does not await this. */
  async #logIdConflict(old: NodeRef, node: NodeRef, by: OtherProcess): Promise<void> {
    const other = by ?? (await this.#holderOf(old.id));
    const who = other ? ` (host ${other.host}, pid ${other.pid})` : '';
    this.parts.logger.error(
      `Another process${who} has registered as node ${old.id}. This process continues as node ${node.id}. ` +
        'Give each process a unique nodeId.',
    );
  }

  async #register(id: string): Promise<NodeRef> {
    const { store, retries } = this.parts;
    return this.#registered(
      await retries.until('registration', () => store.registerNode(this.#registrationOf(id))),
    );
  }

  /** Looks up the process that has this node id. The result is only for a log line, so errors are ignored. */
  async #holderOf(id: string): Promise<OtherProcess> {
    const nodes = await this.parts.store.nodes().catch(() => []);
    return nodes.find((node) => node.id === id);
  }

  /** Registers again with the same id. Returns undefined if another process has that id. */
  async #registerAgain(id: string): Promise<NodeRef | undefined> {
    const { store, retries } = this.parts;
    const node = await retries.until('registration', () => store.returnNode(this.#registrationOf(id)));
    return node && this.#registered(node);
  }

  #registrationOf(id: string): NodeRegistration {
    const { describe, isDrainedByHand } = this.parts;
    const description = describe();
    const { schedules = [], profile } = description;
    const isSaving = schedules.length > 0 && !this.#areSchedulesSaved;
    return {
      id,
      host: hostname(),
      pid: process.pid,
      process: this.#process,
      ...description,
      ...(isSaving && profile && { profile: { ...profile, hasUnsavedSchedules: true } }),
      cordoned: isDrainedByHand(),
    };
  }

  #registered(node: NodeRef): NodeRef {
    this.parts.events.emit('registered', { node: node.id, epoch: node.epoch });
    return node;
  }
}

function uniqueIdFrom(id: string): string {
  const tail = `~${randomBytes(4).toString('hex')}`;
  return id.replace(/~[0-9a-f]{8}$/, '').slice(0, NODE_ID_LENGTH - tail.length) + tail;
}
