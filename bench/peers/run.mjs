/**
 * Ratchet beside its peers: one run, one server, one Node. The systems take turns round by round, so that a slow
 * minute of the machine hits them all. A missed goal is reported, and is no failure of the run.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { parseEntry, withBaseline } from './baseline.mjs';
import { now, sum } from './numbers.mjs';
import { startNode } from './processes.mjs';
import { print, summarize } from './report.mjs';
import { GROUPS, SCENARIOS } from './scenarios/index.mjs';
import { startMember, startMongo, startPostgres, startRedis } from './servers.mjs';
import { SYSTEMS } from './systems/index.mjs';

const NODE = join(import.meta.dirname, 'node.mjs');

const USAGE = `npm run bench:peers -- [options]
  --only a,b     everyday scenarios: ${GROUPS.everyday.join(', ')}
                 other scenarios: ${Object.keys(SCENARIOS)
                   .filter((name) => !GROUPS.everyday.includes(name))
                   .join(', ')}
                 groups of scenarios: ${Object.keys(GROUPS).join(', ')}
                 systems: ${Object.keys(SYSTEMS).join(', ')}
  --rounds N     rounds after the warm-up (default 3)
  --baseline REV also run Ratchet as of that commit, or from a .tgz file, in alternating rounds
  --scale X      multiply the backlogs that are drained, such as by 0.1 to try a scenario out
  --json FILE    write every round, median and goal there
  --profile DIR  write a CPU profile of each entry's last round there (which slows that round)`;

const entriesOf = ({ entries }, systems) =>
  entries.filter((name) => systems.includes(parseEntry(name).system));

function readOptions() {
  const text = { type: 'string' };
  const { values } = parseArgs({
    options: {
      only: text,
      rounds: text,
      baseline: text,
      scale: text,
      json: text,
      profile: text,
      help: { type: 'boolean' },
    },
  });
  const rounds = Number(values.rounds ?? 3);
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds: "${values.rounds}" is not a whole number above 0`);
  const scale = Number(values.scale ?? 1);
  if (!Number.isFinite(scale) || scale <= 0)
    throw new Error(`--scale: "${values.scale}" is not a number above 0`);
  const only = (values.only?.split(',') ?? [])
    .map((name) => name.trim())
    .flatMap((name) => (Object.hasOwn(GROUPS, name) ? GROUPS[name] : name));
  const unknown = only.find((name) => !Object.hasOwn({ ...SCENARIOS, ...SYSTEMS }, name));
  if (unknown !== undefined) throw new Error(`--only: "${unknown}" is not a scenario, a group or a system`);
  const [scenarios, chosen] = [SCENARIOS, SYSTEMS].map(Object.keys).map((names) => {
    const named = names.filter((name) => only.includes(name));
    return named.length > 0 ? named : names;
  });
  const systems = chosen.filter((system) =>
    scenarios.some((name) => entriesOf(SCENARIOS[name], [system]).length > 0),
  );
  if (systems.length === 0)
    throw new Error(`--only: ${scenarios.join(', ')} is not run for ${chosen.join(', ')}`);
  if (values.json) mkdirSync(dirname(values.json), { recursive: true });
  if (values.profile) mkdirSync(values.profile, { recursive: true });
  return { ...values, rounds, scale, scenarios, systems };
}

/** Lets a round watch and empty the storages of a group as if they were one. */
function combineStorages(members) {
  const onAll = (method) => Promise.all(members.map(({ storage }) => storage[method]()));
  return {
    drained: async () => (await onAll('drained')).every(Boolean),
    succeeded: async () => sum(await onAll('succeeded')),
    settle: () => onAll('settle'),
    clear: () => onAll('clear'),
    close: () => onAll('close'),
  };
}

/** Gives the entry a database on each of `servers`. These are its `members`, and only a group has more than one. */
async function openEntry(name, number, scenario, servers, scale) {
  const { system, variant, build } = parseEntry(name);
  const { adapter, mode } = SYSTEMS[system];
  const members = [];
  for (const server of servers) {
    const url = await server.freshUrl(number);
    const storage = await (await import(`./systems/${adapter}.mjs`)).storage({ build, mode, url });
    members.push({ server, storage, url: scenario.isFar ? await server.farUrl(url) : url });
  }
  const urls = members.map(({ url }) => url);
  const settings = { adapter, build, mode, ...(scenario.servers ? { memberUrls: urls } : { url: urls[0] }) };
  const storage = scenario.servers ? combineStorages(members) : members[0].storage;
  const length = scenario.processes?.(variant) ?? 1;
  const nodes = await Promise.all(Array.from({ length }, () => startNode(NODE, name, settings)));
  return { name, number, system, variant, build, scale, members, storage, nodes, rounds: [] };
}

async function runScenario(name, scenario, servers, options) {
  const rounds = scenario.rounds ?? options.rounds;
  const entries = [];
  const groupServers = [];
  async function serversOf({ system, variant }) {
    const kind = SYSTEMS[system].server;
    if (!scenario.servers) return [servers[kind]];
    while (groupServers.length < scenario.servers(variant)) groupServers.push(await startMember(kind));
    return groupServers.slice(0, scenario.servers(variant));
  }
  const startedAt = now();
  try {
    for (const entry of scenario.entries) {
      const used = await serversOf(parseEntry(entry));
      entries.push(await openEntry(entry, entries.length, scenario, used, options.scale));
    }
    for (const entry of entries) await (scenario.warmUp ?? scenario.round)(entry, 0);
    for (let round = 1; round <= rounds; round++) {
      // Back and forth, so that nobody always follows the same system.
      for (const entry of round % 2 ? entries : entries.toReversed()) {
        const profile =
          round === rounds &&
          entry.nodes.length > 0 &&
          options.profile &&
          join(options.profile, `${name}-${entry.name.replaceAll(/[/:]/g, '-')}.cpuprofile`);
        if (profile) await entry.nodes[0].ask('startProfile');
        entry.rounds.push(await scenario.round(entry, round));
        if (profile) await entry.nodes[0].ask('saveProfile', profile);
      }
    }
    return { ...summarize(scenario, entries), seconds: Math.round((now() - startedAt) / 1000) };
  } finally {
    await Promise.all(entries.flatMap(({ nodes }) => nodes.map((node) => node.stop())));
    for (const { number, members, storage } of entries) {
      await storage.clear();
      await storage.close();
      for (const { server } of members) await server.drop?.(number);
    }
    for (const server of groupServers) await server.stop();
  }
}

function describeSetup(servers, { rounds, baseline, scale }) {
  const versionOf = (name) =>
    JSON.parse(readFileSync(join(import.meta.dirname, 'node_modules', name, 'package.json'), 'utf8')).version;
  const packages = ['nestjs-ratchet', 'graphile-worker', 'pg-boss', '@dbos-inc/dbos-sdk', 'bullmq', 'pg'];
  if (servers.mongodb) packages.push('agenda', 'mongodb');
  return {
    machine: `${availableParallelism()} × ${cpus()[0]?.model}`,
    node: process.version,
    postgres: servers.postgres.version,
    ...(servers.redis && { redis: servers.redis.version }),
    ...(servers.mongodb && { mongod: servers.mongodb.version }),
    ...Object.fromEntries(packages.map((name) => [name, versionOf(name)])),
    rounds,
    ...(baseline && { baseline }),
    ...(scale !== 1 && { scale }),
  };
}

async function run(options) {
  const servers = { postgres: await startPostgres() };
  try {
    if (options.systems.includes('bullmq')) {
      servers.redis = await startRedis();
      if (!servers.redis) console.log('bullmq is skipped: there is no redis-server on the PATH');
    }
    if (options.systems.some((name) => SYSTEMS[name].server === 'mongodb')) {
      servers.mongodb = await startMongo();
      if (!servers.mongodb) console.log('MongoDB is skipped: there is no mongod on the PATH');
    }
    const systems = options.systems.filter((name) => servers[SYSTEMS[name].server]);
    const results = { setup: describeSetup(servers, options), scenarios: {} };
    console.log(
      Object.entries(results.setup)
        .map((pair) => pair.join(' '))
        .join('; '),
    );
    for (const name of options.scenarios) {
      const scenario = options.baseline ? withBaseline(SCENARIOS[name]) : SCENARIOS[name];
      const entries = entriesOf(scenario, systems);
      if (entries.length === 0) continue;
      results.scenarios[name] = await runScenario(name, { ...scenario, entries }, servers, options);
      print(name, results.scenarios[name]);
      if (options.json) writeFileSync(options.json, `${JSON.stringify(results, null, 2)}\n`);
    }
  } finally {
    servers.redis?.stop();
    await servers.mongodb?.stop();
    await servers.postgres.stop();
  }
}

let options;
try {
  options = readOptions();
} catch (error) {
  console.error(`${error.message}\n\n${USAGE}`);
  process.exit(2);
}
if (options.help) console.log(USAGE);
else await run(options);
