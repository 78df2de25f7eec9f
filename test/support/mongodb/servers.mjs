/**
 * Starts real `mongod` processes for tests: a standalone server, or a replica set whose members a test can kill, freeze
 * and cut off from replication. The runner and the specs use this file. No process and no file outlives the
 * process that started it, even if that process is killed.
 */
import { spawn, spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, statfsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { freemem, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MongoClient } from 'mongodb';

const SET = 'rs';
const MEMORY = '/dev/shm';
const ROOM_BYTES = 4e9;
const PATIENCE_MS = 60_000;
/** The system gives out higher ports to outgoing connections, which could take the port of a member that is down. */
const PORTS = [20_000, 32_000];
const LOCAL = ['--bind_ip', '127.0.0.1', '--nounixsocket', '--quiet'];
const ARGUMENTS = [
  ...LOCAL,
  ...['--wiredTigerCacheSizeGB', '0.5'],
  ...['enableTestCommands=1', 'diagnosticDataCollectionEnabled=false'].flatMap(asParameter),
  // By default, the server keeps five minutes of old versions, which would fill the small cache.
  ...asParameter('minSnapshotHistoryWindowInSeconds=5'),
];
/** Reads the ids of the running members, one list in each line. When its input ends, it kills them and deletes their data. */
const REAPER = `while read -r line; do ids=$line; done
[ -z "$ids" ] || kill -9 $ids
for try in 1 2 3; do rm -rf "$0" && break; sleep 1; done`;

export function hasMongod() {
  return spawnSync('mongod', ['--version']).status === 0;
}

export function startStandalone(flags) {
  return MongoServers.start(1, undefined, undefined, flags);
}

export function startReplicaSet({ members = 1, electionTimeoutMs = 10_000 } = {}) {
  const heartbeatIntervalMillis = Math.min(2_000, electionTimeoutMs / 4);
  return MongoServers.start(members, { electionTimeoutMillis: electionTimeoutMs, heartbeatIntervalMillis });
}

/** A replica set of one that needs a login. Its first user can be created without one. */
export function startWithAuthentication() {
  return MongoServers.start(1, {}, 'authenticated');
}

/** A small sharded cluster of MongoDB 8, whose config server is also the first shard. Each shard is a set of one. */
export function startShardedCluster({ shards = 1 } = {}) {
  return MongoServers.start(shards, {}, 'sharded');
}

class MongoServers {
  members = [];
  #isSet;
  #kind;
  #router;
  #folder = makeDataFolder();
  #reaper = spawn('sh', ['-c', REAPER, this.#folder], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  #reaped = once(this.#reaper, 'exit');

  static async start(count, settings, kind, flags) {
    if (!hasMongod()) throw new Error('This test starts its own servers, so it needs mongod on the PATH.');
    const servers = new MongoServers();
    servers.#isSet = settings !== undefined;
    servers.#kind = kind;
    try {
      for (let index = 0; index < count; index += 1) await servers.#add();
      await Promise.all(servers.members.map((member) => member.start(flags)));
      if (kind === 'sharded') await servers.#initiateShards();
      else if (settings) await initiate(servers.members, { _id: SET, settings });
      return servers;
    } catch (error) {
      await servers.stop();
      throw error;
    }
  }

  get url() {
    if (this.#router) return `mongodb://${this.#router.host}/`;
    const hosts = this.members.map(({ host }) => host).join(',');
    return `mongodb://${hosts}/${this.#isSet ? `?replicaSet=${SET}` : ''}`;
  }

  primary(among = this.members) {
    return poll('a primary', async () => {
      for (const member of among) if (await member.isPrimary()) return member;
      return undefined;
    });
  }

  async stepDown() {
    const old = await this.primary();
    // Without `force`, the primary waits for a secondary to catch up, and asks that secondary to take over.
    await poll('a step-down', async () => {
      if (await old.isPrimary()) await old.command({ replSetStepDown: 3, secondaryCatchUpPeriodSecs: 2 });
      return true;
    });
    return this.primary();
  }

  async heal() {
    await Promise.all(this.members.filter(({ pid }) => !pid).map((member) => member.start()));
    await Promise.all(this.members.map((member) => member.joined()));
  }

  async addShard() {
    const _id = setOfShard(this.members.length);
    await this.#add();
    const member = this.members.at(-1);
    await member.start();
    await initiate([member], { _id });
    await this.#router.command({ addShard: `${_id}/${member.host}` });
    return _id;
  }

  async stop() {
    await Promise.all(this.members.map((member) => member.kill()));
    if (!this.#reaper.stdin.writableEnded) this.#reaper.stdin.end();
    await this.#reaped;
  }

  async #add(router) {
    const port = await findFreePort(this.members.map((member) => member.port));
    const folder = join(this.#folder, String(port));
    mkdirSync(folder);
    const shard = this.#kind === 'sharded' ? this.members.length : 0;
    const more = this.#isSet ? ['--replSet', setOfShard(shard), '--oplogSize', '200'] : [];
    if (this.#kind === 'sharded') more.push(shard === 0 ? '--configsvr' : '--shardsvr');
    if (this.#kind === 'authenticated') more.push('--keyFile', createKeyFile(folder));
    const command = router ?? ['mongod', ...ARGUMENTS, ...more, '--dbpath', folder];
    const report = () => this.#reaper.stdin.write(`${this.members.map(({ pid }) => pid ?? '').join(' ')}\n`);
    this.members.push(new Member(port, folder, command, report));
  }

  async #initiateShards() {
    const shards = this.members.map((member, index) => ({ member, _id: setOfShard(index) }));
    await Promise.all(shards.map(({ member, _id }) => initiate([member], { _id, configsvr: _id === SET })));
    await this.#add(['mongos', ...LOCAL, '--configdb', `${SET}/${this.members[0].host}`]);
    this.#router = this.members.at(-1);
    await this.#router.start();
    await this.#router.command({ transitionFromDedicatedConfigServer: 1 });
    for (const { member, _id } of shards.slice(1))
      await this.#router.command({ addShard: `${_id}/${member.host}` });
  }
}

function setOfShard(index) {
  return index === 0 ? SET : `shard${index}`;
}

async function initiate(members, config) {
  const [first] = members;
  await first.command({
    replSetInitiate: { ...config, members: members.map(({ host }, _id) => ({ _id, host })) },
  });
  // A set of several members would otherwise wait for the election timeout.
  await poll('the first election', async () => {
    for (const member of members) if (await member.isPrimary()) return true;
    await first.command({ replSetStepUp: 1 });
    return undefined;
  });
  await Promise.all(members.map((member) => member.joined()));
}

class Member {
  #folder;
  #program;
  #arguments;
  #onChange;
  #process;
  #client;
  #isFrozen = false;

  constructor(port, folder, [program, ...more], onChange) {
    this.port = port;
    this.host = `127.0.0.1:${port}`;
    this.#folder = folder;
    this.#program = program;
    this.#arguments = [...more, '--port', String(port)];
    this.#onChange = onChange;
  }

  get pid() {
    return this.#process?.pid;
  }

  createKeyFile() {
    return createKeyFile(this.#folder);
  }

  async start(flags = []) {
    this.#arguments.push(...flags);
    const log = join(this.#folder, 'log');
    this.#process = spawn(this.#program, [...this.#arguments, '--logpath', log, '--logappend'], {
      stdio: 'ignore',
      // Linux shares the CPU between sessions. In the session of busy tests, `mongod` writes several times more slowly.
      detached: true,
    });
    this.#process.once('exit', () => {
      this.#process = undefined;
      this.#isFrozen = false;
      this.#onChange();
    });
    this.#onChange();
    const options = { serverSelectionTimeoutMS: 1_000, minHeartbeatFrequencyMS: 50 };
    this.#client = new MongoClient(`mongodb://${this.host}/?directConnection=true`, options);
    await poll(`mongod on ${this.host}`, async () => !this.#process || (await this.#client.connect()));
    if (!this.#process) throw new Error(`mongod has exited:\n${readFileSync(log, 'utf8').slice(-3_000)}`);
  }

  async kill() {
    const running = this.#process;
    if (running?.kill('SIGKILL')) await once(running, 'exit');
    // The driver would try to end its sessions on the server that is gone.
    void this.#client?.close().catch(() => undefined);
  }

  freeze() {
    this.#isFrozen = this.#process?.kill('SIGSTOP') ?? false;
  }

  thaw() {
    this.#process?.kill('SIGCONT');
    this.#isFrozen = false;
  }

  command(command) {
    return this.#client.db('admin').command(command);
  }

  async isPrimary() {
    if (!this.#process || this.#isFrozen) return false;
    const hello = await this.command({ hello: 1 }).catch(() => undefined);
    return hello?.isWritablePrimary === true;
  }

  async joined() {
    await poll(`${this.host} to join its set`, async () => {
      const { isWritablePrimary, secondary } = await this.command({ hello: 1 });
      return isWritablePrimary || secondary;
    });
  }

  async stopReplication() {
    const failPoint = 'stopReplProducer';
    const { count } = await this.command({ configureFailPoint: failPoint, mode: 'alwaysOn' });
    // The member notices the fail point when its current request for new writes returns, which takes up to 5 s.
    await this.command({ waitForFailPoint: failPoint, timesEntered: count + 1, maxTimeMS: PATIENCE_MS });
  }

  async resumeReplication() {
    await this.command({ configureFailPoint: 'stopReplProducer', mode: 'off' });
  }
}

function createKeyFile(folder) {
  writeFileSync(join(folder, 'key'), 'onlyForTests', { mode: 0o400 });
  return join(folder, 'key');
}

function asParameter(setting) {
  return ['--setParameter', setting];
}

/** The data is kept in memory if there is room, because every write waits for the journal. */
function makeDataFolder() {
  let room = 0;
  try {
    const { bavail, bsize } = statfsSync(MEMORY);
    room = Math.min(bavail * bsize, freemem());
  } catch {
    // The system has no such folder.
  }
  return mkdtempSync(join(room < ROOM_BYTES ? tmpdir() : MEMORY, 'ratchet-mongod-'));
}

function findFreePort(taken) {
  return poll('a free port', async () => {
    const port = randomInt(...PORTS);
    const server = createServer().listen(port, '127.0.0.1');
    await once(server, 'listening');
    await once(server.close(), 'close');
    return taken.includes(port) ? undefined : port;
  });
}

/** Repeats `attempt` until it returns a value. An error counts as "not yet", and becomes the cause of the timeout. */
async function poll(what, attempt) {
  const giveUpAt = Date.now() + PATIENCE_MS;
  let cause;
  while (Date.now() < giveUpAt) {
    const value = await attempt().catch((error) => void (cause = error));
    if (value) return value;
    await sleep(50);
  }
  throw new Error(`The test has waited ${PATIENCE_MS} ms for ${what}.`, { cause });
}
