/**
 * Declares `NodeIdentityProvider`, which gives this process its node id, and the default implementation.
 * `RatchetModule` provides it to the worker and to everything else that needs the id.
 */
import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';

/**
 * Provides the node id of this process. Implement it to keep the same id across restarts, such as a pod name. A
 * restarted node then recovers the jobs of its previous process immediately.
 */
export abstract class NodeIdentityProvider {
  /** Returns the node id. It must have at most 64 characters, and must be unique among the running processes. */
  abstract nodeId(): string;
}

/**
 * The default node id: `<hostname>-<pid>-<8 random hex digits>`. The hostname is shortened to fit into 64 characters.
 */
export class DefaultNodeIdentity extends NodeIdentityProvider {
  readonly #id: string;

  constructor(fixed?: string) {
    super();
    const tail = `-${process.pid}-${randomBytes(4).toString('hex')}`;
    this.#id = fixed ?? hostname().slice(0, 64 - tail.length) + tail;
  }

  override nodeId(): string {
    return this.#id;
  }
}
