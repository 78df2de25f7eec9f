/** Starts the servers of one chaos spec file: a replica set of three members, and the PostgreSQL server that runs the checkers. */
import { afterAll, beforeAll } from '@jest/globals';
import { OwnServer } from '../../chaos/own-server.js';
import { type MongoServers, startReplicaSet } from '../../support/mongodb/servers.mjs';

/** An election after a kill takes about as long as the grace period of the nodes. A shorter timeout would cause elections on a busy machine. */
const ELECTION_TIMEOUT_MS = 2_000;

/** Registers its own hooks, so call it before creating a `ChaosFixture`. The result is only usable in tests and later hooks. */
export function useChaosServers(): () => MongoServers {
  const postgres = new OwnServer();
  let replicaSet: MongoServers | undefined;
  beforeAll(async () => {
    replicaSet = await startReplicaSet({ members: 3, electionTimeoutMs: ELECTION_TIMEOUT_MS });
    await postgres.open();
  }, 180_000);
  afterAll(async () => {
    await replicaSet?.stop();
    await postgres.close();
  }, 60_000);
  return () => replicaSet!;
}
