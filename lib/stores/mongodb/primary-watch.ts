/**
 * Follows the elections of a replica set for `Database`. Reads must not get old data from a new primary, and requests
 * must not go on waiting for a frozen primary after another member has been elected.
 *
 * The driver notices a frozen primary only after its `connectTimeoutMS`, and until then those requests would hold the
 * engine's few slots. A primary that steps down and still replies is left alone.
 */
import { setMaxListeners } from 'node:events';
import type { Db, MongoClient, ReadConcern, Timestamp, TopologyDescription } from 'mongodb';
import { at } from '../../support/input/shapes.js';
import { realTime, sleep } from '../../support/timing/clock.js';

/** The old primary has this long to report its new state. */
const SILENCE_MS = 1_000;
/** The driver has this long to repeat the interrupted commands on the new primary. */
const REPEAT_MS = 2_000;

/** The stores on one client share a listener, which refers to no store and so can stay. */
const watches = new WeakMap<MongoClient, PrimaryWatch>();

export class PrimaryWatch {
  #term = newTerm();
  #servers: TopologyDescription['servers'] | undefined;
  /** The time that the current primary first reported. It is undefined until the client has seen an election. */
  #electedAt: Timestamp | undefined;

  static of(client: MongoClient): PrimaryWatch {
    const watch = watches.get(client) ?? new PrimaryWatch(client);
    watches.set(client, watch);
    return watch;
  }

  private constructor(private readonly client: MongoClient) {
    client.on('topologyDescriptionChanged', ({ previousDescription, newDescription }) => {
      this.#servers = newDescription.servers;
      const [old, current] = [primaryOf(previousDescription), primaryOf(newDescription)];
      if (old && current && old !== current) void this.#leave(old);
      if (current && current !== old && previousDescription.maxElectionId)
        this.#electedAt = newDescription.servers.get(current)?.$clusterTime?.clusterTime;
    });
  }

  /**
   * Makes the read concern of `db` include all writes from before the last election, and returns that read concern.
   * Until its own first write is replicated, a new primary may hide writes that the old primary has confirmed. A claim
   * would then not find the jobs that it has just won.
   *
   * The driver holds a read back during an election, so the time is only added when the command is sent. A causal
   * session would do the same, but only for the writes of that session.
   *
   * `mongos` hides elections from the client. Behind it, a claim can still miss its own jobs, and the scan for orphaned claims
   * then finds those jobs.
   */
  keepCurrent(db: Db): ReadConcern {
    const concern = db.readConcern as ReadConcern;
    const value = () => ({
      level: concern.level,
      ...(this.#electedAt && { afterClusterTime: this.#electedAt }),
    });
    // Version 6 of the driver calls `toJSON` for a `find`.
    return Object.defineProperties(concern, { toBSON: { value }, toJSON: { value } });
  }

  /** Is aborted if the current primary is replaced and stays silent. */
  get signal(): AbortSignal {
    return this.#term.signal;
  }

  async #leave(address: string): Promise<void> {
    const term = this.#term;
    this.#term = newTerm();
    await sleep(realTime, SILENCE_MS, undefined, { background: true });
    if (this.#servers?.get(address)?.type !== 'Unknown') return;
    // The driver does the same when its own check of that server times out.
    const servers = at(this.client, 'topology', 's', 'servers') as Map<string, unknown> | undefined;
    const pool = at(servers?.get(address), 'pool') as { clear?(options: object): void } | undefined;
    pool?.clear?.({ interruptInUseConnections: true });
    // A request that is still opening its connection cannot be interrupted.
    await sleep(realTime, REPEAT_MS, undefined, { background: true });
    term.abort();
  }
}

function newTerm(): AbortController {
  const term = new AbortController();
  setMaxListeners(Infinity, term.signal);
  return term;
}

function primaryOf({ servers }: TopologyDescription): string | undefined {
  return [...servers.values()].find(({ type }) => type === 'RSPrimary')?.address;
}
