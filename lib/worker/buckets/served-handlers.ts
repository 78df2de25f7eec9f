/**
 * Holds the handlers and lanes of a node. The node's parts read the fields whenever they need them, and keep no copy.
 * Only `HandlerChanges` changes the fields.
 */
import type { HandlerRegistry, RegisteredHandler } from '../../jobs/handler-registry.js';
import { lanesOfNode, type ServedLane } from '../../settings/lanes.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { ENTRY_JOB_PREFIX } from '../../store/jobs/spooled-job.js';
import type { HandlerFilter } from '../../store/queue/exchange.js';
import { chunkHandlersOf, type HandlerWithChunk } from '../chunks/gathering.js';

export class ServedHandlers {
  /** The handlers that the node declares to the store. */
  all: readonly RegisteredHandler[] = [];
  lanes: readonly ServedLane[] = [];
  /** The handlers whose jobs the node claims, by job name. */
  claimable = new Map<string, RegisteredHandler>();
  chunkHandlers: ReadonlyMap<string, HandlerWithChunk> = new Map();
  #runnable: readonly HandlerFilter[] | undefined;

  constructor(
    private readonly registry: Pick<HandlerRegistry, 'all' | 'find' | 'lanes'>,
    private readonly settings: WorkerSettings,
  ) {
    // A node with `worker: 'drain'` only rescues the jobs of stopped nodes, so it announces no handlers.
    if (settings.worker === true) this.readRegistry();
    this.claimFor(this.all);
  }

  /** The names and versions of `claimable`. */
  get runnable(): readonly HandlerFilter[] {
    return (this.#runnable ??= Array.from(this.claimable, ([name, { definition }]) => ({
      name,
      version: definition.version,
    })));
  }

  readRegistry(): void {
    this.all = this.registry.all();
    this.chunkHandlers = chunkHandlersOf(this.all);
    // Entries of a spool wait in their slots during an outage, so they must leave slots for the other jobs of the spare.
    const movers = this.all.filter(({ definition }) => definition.name.startsWith(ENTRY_JOB_PREFIX));
    const entryLane = movers.length < this.all.length ? movers[0]?.definition.lane : undefined;
    this.lanes = lanesOfNode(this.settings, this.registry.lanes(), entryLane);
  }

  claimFor(handlers: readonly RegisteredHandler[]): void {
    this.claimable = new Map(handlers.map((handler) => [handler.definition.name, handler]));
    this.#runnable = undefined;
  }

  /** True if the node has this handler but does not claim for it at the moment, because it is stopped or not declared yet. */
  isHeldBack(name: string): boolean {
    return !this.claimable.has(name) && this.registry.find(name) !== undefined;
  }

  stopClaiming(name: string): void {
    if (this.claimable.delete(name)) this.#runnable = undefined;
  }
}
