import type { Document } from 'mongodb';

/** One `mongod` process, with test commands enabled. */
export interface Member {
  /** The address, as in `127.0.0.1:20000`. */
  readonly host: string;
  /** Runs a command in the database `admin` of this member. */
  command(command: Document): Promise<Document>;
  isPrimary(): Promise<boolean>;
  /** Kills the process without warning. Its data stays. */
  kill(): Promise<void>;
  /** Starts a killed member again, and resolves when it accepts connections. `flags` are added to its command. */
  start(flags?: readonly string[]): Promise<void>;
  /** Returns the path of a new file for `--keyFile`. */
  createKeyFile(): string;
  /** Resolves when the member is a primary or a secondary. */
  joined(): Promise<void>;
  /** Stops the process. Its connections stay open and silent. */
  freeze(): void;
  thaw(): void;
  /** Stops a secondary from fetching writes. It still votes. */
  stopReplication(): Promise<void>;
  resumeReplication(): Promise<void>;
}

export interface MongoServers {
  /** Names all members, and no database. */
  readonly url: string;
  readonly members: readonly Member[];
  /** Waits until one of the given members, by default of all members, is the primary. */
  primary(among?: readonly Member[]): Promise<Member>;
  /** Makes the primary hand over to a secondary, and returns the new primary. */
  stepDown(): Promise<Member>;
  /** Starts the killed members again, and waits until every member is a primary or a secondary. */
  heal(): Promise<void>;
  /** Adds a shard to a running sharded cluster, and returns the name of the shard. */
  addShard(): Promise<string>;
  /** Kills all members, and deletes their data. */
  stop(): Promise<void>;
}

/** True if `mongod` is on the `PATH`. */
export function hasMongod(): boolean;
export function startStandalone(flags?: readonly string[]): Promise<MongoServers>;
export function startWithAuthentication(): Promise<MongoServers>;
/** The members are the shards `config`, `shard1` and so on, and then `mongos`. The default is one shard. */
export function startShardedCluster(options?: { shards?: number }): Promise<MongoServers>;
/** The defaults are one member, and MongoDB's own election timeout of 10 s. */
export function startReplicaSet(options?: {
  members?: number;
  electionTimeoutMs?: number;
}): Promise<MongoServers>;
