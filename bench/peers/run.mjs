/**
 * Ratchet beside its peers: one run, one server, one Node. The systems take turns round by round, so that a slow
 * minute of the machine hits them all. A missed goal is reported, and is no failure of the run.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { now } from './numbers.mjs';
import { print, summarize } from './report.mjs';
import { GROUPS, SCENARIOS } from './scenarios/index.mjs';
import { startMongo, startPostgres, startRedis } from './servers.mjs';
import { SYSTEMS } from './systems/index.mjs';

const USAGE = `npm run bench:peers -- [options]
  --only a,b     everyday scenarios: ${GROUPS.everyday.join(', ')}
                 other scenarios: ${Object.keys(SCENARIOS)
                   .filter((name) => !GROUPS.everyday.includes(name))
                   .join(', ')}
                 groups of scenarios: ${Object.keys(GROUPS).join(', ')}
                 systems: ${Object.keys(SYSTEMS).join(', ')}
  --rounds N     rounds after the warm-up (default 3)
  --json FILE    write every round, median and goal there
  --profile DIR  write a CPU profile of each entry's last round there (which slows that round)`;

const systemOf = (entry) => entry.split('/')[0];
const entriesOf = (scenario, systems) =>
  SCENARIOS[scenario].entries.filter((entry) => systems.includes(systemOf(entry)));

function readOptions() {
  const text = { type: 'string' };
  const { values } = parseArgs({
    options: { only: text, rounds: text, json: text, profile: text, help: { type: 'boolean' } },
  });
  const rounds = Number(values.rounds ?? 3);
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds: "${values.rounds}" is not a whole number above 0`);
  const only = (values.only?.split(',') ?? [])
    .map((name) => name.trim())
    .flatMap((name) => (Object.hasOwn(GROUPS, name) ? GROUPS[name] : name));
  const unknown = only.find((name) => !Object.hasOwn({ ...SCENARIOS, ...SYSTEMS }, name));
  if (unknown !== undefined) throw new Error(`--only: "${unknown}" is not a scenario, a group or a system`);
  const [scenarios, chosen] = [SCENARIOS, SYSTEMS].map(Object.keys).map((names) => {
    const named = names.filter((name) => only.includes(name));
    return named.length > 0 ? named : names;
  });
  const systems = chosen.filter((system) => scenarios.some((name) => entriesOf(name, [system]).length > 0));
  if (systems.length === 0)
    throw new Error(`--only: ${scenarios.join(', ')} is not run for ${chosen.join(', ')}`);
  if (values.json) mkdirSync(dirname(values.json), { recursive: true });
  if (values.profile) mkdirSync(values.profile, { recursive: true });
  return { ...values, rounds, scenarios, systems };
}

/** Forks node.mjs; `ask` calls one of its commands. */
async function startNode(name, settings) {
  const child = fork(join(import.meta.dirname, 'node.mjs'), [JSON.stringify(settings)], {
    execArgv: ['--expose-gc'],
    // Without this variable, graphile-worker writes a log line for each job.
    env: { ...process.env, NO_LOG_SUCCESS: '1' },
  });
  const asked = new Map();
  let lastId = 0;
  child.on('message', ({ id, value }) => {
    asked.get(id).resolve(value);
    asked.delete(id);
  });
  const exited = once(child, 'exit').then(([code, signal]) => {
    for (const { reject } of asked.values())
      reject(new Error(`a process of ${name} ended with ${signal ?? code}`));
  });
  const ask = (command, argument) =>
    new Promise((resolve, reject) => {
      asked.set(++lastId, { resolve, reject });
      child.send({ id: lastId, command, argument }, (error) => error && reject(error));
    });
  await ask('ready');
  return {
    ask,
    stop() {
      child.kill('SIGKILL');
      return exited;
    },
  };
}

async function openEntry(name, number, scenario, servers) {
  const [system, variant] = name.split('/');
  const { adapter, mode } = SYSTEMS[system];
  const server = servers[SYSTEMS[system].server];
  const settings = { adapter, mode, url: await server.freshUrl(number) };
  const storage = await (await import(`./systems/${adapter}.mjs`)).storage(settings);
  const url = scenario.isFar ? await server.farUrl(settings.url) : settings.url;
  const length = scenario.processes?.(variant) ?? 1;
  const nodes = await Promise.all(Array.from({ length }, () => startNode(name, { ...settings, url })));
  return { name, number, variant, server, storage, nodes, rounds: [] };
}

async function runScenario(name, names, servers, options) {
  const scenario = SCENARIOS[name];
  const rounds = scenario.rounds ?? options.rounds;
  const entries = [];
  const startedAt = now();
  try {
    for (const entry of names) entries.push(await openEntry(entry, entries.length, scenario, servers));
    for (const entry of entries) await (scenario.warmUp ?? scenario.round)(entry, 0);
    for (let round = 1; round <= rounds; round++) {
      // Back and forth, so that nobody always follows the same system.
      for (const entry of round % 2 ? entries : entries.toReversed()) {
        const profile =
          round === rounds &&
          entry.nodes.length > 0 &&
          options.profile &&
          join(options.profile, `${name}-${entry.name.replace('/', '-')}.cpuprofile`);
        if (profile) await entry.nodes[0].ask('startProfile');
        entry.rounds.push(await scenario.round(entry, round));
        if (profile) await entry.nodes[0].ask('saveProfile', profile);
      }
    }
    return { ...summarize(scenario, entries), seconds: Math.round((now() - startedAt) / 1000) };
  } finally {
    await Promise.all(entries.flatMap(({ nodes }) => nodes.map((node) => node.stop())));
    for (const { number, server, storage } of entries) {
      await storage.clear();
      await storage.close();
      await server.drop?.(number);
    }
  }
}

function describeSetup(servers, rounds) {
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
    const results = { setup: describeSetup(servers, options.rounds), scenarios: {} };
    console.log(
      Object.entries(results.setup)
        .map((pair) => pair.join(' '))
        .join('; '),
    );
    for (const name of options.scenarios) {
      const entries = entriesOf(name, systems);
      if (entries.length === 0) continue;
      results.scenarios[name] = await runScenario(name, entries, servers, options);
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
