/**
 * `npm run bench:calls`: times everything that users call, beside a peer or beside the work that is needed, and ranks the
 * calls by their distance from that reference. rows/index.mjs describes the rows. Each round of each system gets a new
 * database, and the systems take turns. A missed goal is reported, and only a row that throws is a failure of the run.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { baselineOf, parseEntry } from '../baseline.mjs';
import { sum } from '../numbers.mjs';
import { startNode } from '../processes.mjs';
import { startMongo, startPostgres, startRedis } from '../servers.mjs';
import { STORES_OF } from './apps/index.mjs';
import { printRanking, printResult, summarize } from './report.mjs';
import { ROWS } from './rows/index.mjs';

const NODE = join(import.meta.dirname, 'node.mjs');
const SERVERS = { postgres: startPostgres, mongodb: startMongo, redis: startRedis };
const SIZES = { usual: [1], large: [10], both: [1, 10] };
/** The number of the database that is measured. The templates have other names. */
const DATABASE = 1;
/** For the usual size. */
const ROUND_TIMEOUT_MS = 300_000;

const USAGE = `npm run bench:calls -- [options]
  --only a,b     rows, such as scheduler.get; their beginnings, such as recurring; "goals" for the rows that have a goal
                 systems: ${Object.keys(STORES_OF).join(', ')}
  --store a,b    ${Object.keys(SERVERS).join(', ')} (default: all that are installed; only BullMQ runs on Redis)
  --size S       usual, large (ten times that), both (default), or a factor such as 0.2
  --rounds N     rounds of each system (default 3)
  --baseline REV also run Ratchet as of that commit, or from a .tgz file, in alternating rounds
  --json FILE    write every round, median and goal there
  --profile DIR  write a CPU profile of each entry's last round there (which slows that round)
  --statements   also print the statements of Ratchet's last round, with their counts
  --list         print the rows, and measure nothing`;

function rowsNamed(name) {
  return Object.keys(ROWS).filter((row) => {
    if (name === 'goals') return ROWS[row].goals;
    return Object.hasOwn(ROWS, name) ? row === name : row.startsWith(name);
  });
}

function readOptions() {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean' }];
  const { values } = parseArgs({
    options: {
      only: text,
      store: text,
      size: text,
      rounds: text,
      baseline: text,
      json: text,
      profile: text,
      statements: flag,
      list: flag,
      help: flag,
    },
  });
  const listOf = (value) => value?.split(',').map((name) => name.trim());
  const rounds = Number(values.rounds ?? 3);
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds: "${values.rounds}" is not a whole number above 0`);
  const { size = 'both' } = values;
  const factors = Object.hasOwn(SIZES, size) ? SIZES[size] : [Number(size)];
  if (!Number.isFinite(factors[0]) || factors[0] <= 0)
    throw new Error(`--size: "${size}" is not usual, large, both or a number above 0`);
  const stores = listOf(values.store) ?? Object.keys(SERVERS);
  const unknownStore = stores.find((name) => !Object.hasOwn(SERVERS, name));
  if (unknownStore !== undefined) throw new Error(`--store: "${unknownStore}" is not a store`);
  const { systems = Object.keys(STORES_OF), names } = Object.groupBy(listOf(values.only) ?? [], (name) =>
    Object.hasOwn(STORES_OF, name) ? 'systems' : 'names',
  );
  const unknown = names?.find((name) => name === '' || rowsNamed(name).length === 0);
  if (unknown !== undefined) throw new Error(`--only: "${unknown}" is not a row or a system; see --list`);
  const rows = names ? [...new Set(names.flatMap(rowsNamed))] : Object.keys(ROWS);
  if (values.json) mkdirSync(dirname(values.json), { recursive: true });
  if (values.profile) mkdirSync(values.profile, { recursive: true });
  return { ...values, rounds, factors, stores, systems, rows };
}

/** Returns the names of a row's entries on one store. The plain driver runs only where Ratchet has no other reference. */
function entriesOf(row, store, { systems, baseline }) {
  const entries = Object.keys(row.run).filter((name) => {
    const { system } = parseEntry(name);
    return systems.includes(system) && STORES_OF[system].includes(store);
  });
  const hasReference = entries.some((name) => name !== 'ratchet' && name !== 'plain');
  return entries
    .filter((name) => name !== 'plain' || !hasReference)
    .flatMap((name) => (baseline && name === 'ratchet' ? [name, baselineOf(name)] : name));
}

/** The server of one store, with the processes and the template databases of its systems, which all rows share. */
class Store {
  #nodes = new Map();
  #templates = new Set();

  constructor(name, server) {
    this.name = name;
    this.server = server;
  }

  /** A process lives through all rows, so that its code stays compiled. */
  async node({ system, build }, role) {
    const key = `${system} (${build}, ${role}) on ${this.name}`;
    if (!this.#nodes.has(key))
      this.#nodes.set(key, await startNode(NODE, key, { system, build, store: this.name }));
    return this.#nodes.get(key);
  }

  async freshUrl(entry) {
    if (!this.server.copyUrl) return this.server.freshUrl(DATABASE);
    const template = `${entry.system}_${entry.build}`.replaceAll('-', '_');
    if (!this.#templates.has(template)) {
      const node = await this.node(entry, 'caller');
      await node.ask('open', { url: await this.server.freshUrl(template) });
      await node.ask('close');
      this.#templates.add(template);
    }
    return this.server.copyUrl(DATABASE, template);
  }

  async stopNodes() {
    await Promise.all(this.#nodes.values().map((node) => node.stop()));
    this.#nodes.clear();
  }

  async stop() {
    await this.stopNodes();
    for (const template of this.#templates) await this.server.drop(template);
    await this.server.stop();
  }
}

async function runRound(store, { name, entry, size, profile, listsStatements }) {
  const { server } = store;
  const row = ROWS[name];
  const parsed = parseEntry(entry);
  const key = parsed.variant ? `${parsed.system}/${parsed.variant}` : parsed.system;
  const url = await store.freshUrl(parsed);
  const nodes = [];
  for (const role of row.run[key].worker ? ['worker', 'caller'] : ['caller']) {
    nodes.push(await store.node(parsed, role));
    await nodes.at(-1).ask('open', { url, name, key, role });
  }
  const caller = nodes.at(-1);
  const askAll = (command) => Promise.all(nodes.map((node) => node.ask(command)));
  async function prepare(pass) {
    for (const node of nodes) await node.ask('prepare', pass);
  }

  // The warm-up opens the connections, and fills the caches that the server keeps for each of them.
  if (!row.skipsWarmUp) {
    await prepare({ pass: 'warm-up', size: Math.ceil(Math.min(size, row.size) / 5) });
    await caller.ask('run');
  }
  await prepare({ pass: 'measured', size });
  await askAll('settle');
  if (profile) await caller.ask('startProfile');
  const serverMicros = server.exactCpuMicros ?? server.cpuMicros;
  const totalsBefore = listsStatements && (await server.statementTotals(DATABASE));
  const before = await server.counters?.();
  const microsBefore = await serverMicros();
  await askAll('startMeters');
  const ownFigures = await caller.ask('run');
  const meters = await askAll('readMeters');
  const serverCpu = ((await serverMicros()) - microsBefore) / 1000;
  const after = await server.counters?.();
  const statements = listsStatements && growthOf(totalsBefore, await server.statementTotals(DATABASE));
  if (profile) await caller.ask('saveProfile', profile);
  await askAll('close');
  await server.drop?.(DATABASE);

  const nodeCpu = sum(meters.map(({ micros }) => micros)) / 1000;
  const figures = {
    cpu: nodeCpu + serverCpu,
    nodeCpu,
    serverCpu,
    statements: after?.statements - before?.statements,
    kilobytes: sum(meters.map(({ bytes }) => bytes)) / 1000,
    logKilobytes: (after?.logBytes - before?.logBytes) / 1000,
    ...ownFigures,
  };
  return { figures, statements };
}

/** Returns the statements that ran between two readings, with the most frequent first. */
function growthOf(before, after) {
  const earlier = new Map(before.map((total) => [total.text, total]));
  return after
    .map(({ text, calls, ms }) => ({
      text,
      calls: calls - (earlier.get(text)?.calls ?? 0),
      ms: ms - (earlier.get(text)?.ms ?? 0),
    }))
    .filter(({ calls }) => calls > 0)
    .sort((a, b) => b.calls - a.calls || b.ms - a.ms);
}

/** Rejects when a round has taken far too long, so that a row that waits for ever does not hold up the other rows. */
async function timeoutOf(entry, factor) {
  const ms = ROUND_TIMEOUT_MS * Math.max(factor, 1);
  await sleep(ms, undefined, { ref: false });
  throw new Error(`a round of ${entry} did not end within ${ms / 1000} s`);
}

async function measure(store, name, size, options) {
  const entries = entriesOf(ROWS[name], store.name, options);
  const rounds = Object.fromEntries(entries.map((entry) => [entry, []]));
  let statements;
  for (let round = 1; round <= options.rounds; round++) {
    // Back and forth, so that nobody always follows the same system.
    for (const entry of round % 2 ? entries : entries.toReversed()) {
      const file = `${name}-${store.name}-${size}-${entry}.cpuprofile`.replaceAll(/[/: ]/g, '-');
      const profile = round === options.rounds && options.profile && join(options.profile, file);
      const listsStatements = options.statements && entry === 'ratchet';
      const measured = await Promise.race([
        runRound(store, { name, entry, size, profile, listsStatements }),
        timeoutOf(entry, size / ROWS[name].size),
      ]);
      rounds[entry].push(measured.figures);
      if (listsStatements) ({ statements } = measured);
    }
  }
  return { ...summarize({ name, store: store.name, size }, rounds), statements };
}

async function runStore(store, options, results) {
  for (const name of options.rows) {
    if (entriesOf(ROWS[name], store.name, options).length === 0) continue;
    for (const factor of options.factors) {
      try {
        results.push(await measure(store, name, Math.ceil(ROWS[name].size * factor), options));
        printResult(results.at(-1));
      } catch (error) {
        console.log(`\n${name} on ${store.name} FAILED: ${error.message}`);
        process.exitCode = 1;
        await store.stopNodes();
        await store.server.drop?.(DATABASE);
      }
      if (options.json) writeFileSync(options.json, `${JSON.stringify(results, null, 2)}\n`);
    }
  }
}

async function run(options) {
  const results = [];
  for (const name of options.stores) {
    if (options.rows.every((row) => entriesOf(ROWS[row], name, options).length === 0)) continue;
    const server = await SERVERS[name]();
    console.log(
      server
        ? `\n${name} ${server.version}; node ${process.version}`
        : `\n${name} is skipped: its server is not on the PATH`,
    );
    if (!server) continue;
    const store = new Store(name, server);
    try {
      await runStore(store, options, results);
    } finally {
      await store.stop();
    }
  }
  printRanking(results);
}

let options;
try {
  options = readOptions();
} catch (error) {
  console.error(`${error.message}\n\n${USAGE}`);
  process.exit(2);
}
if (options.help) console.log(USAGE);
else if (options.list)
  for (const name of options.rows) console.log(`${name}: ${ROWS[name].size} ${ROWS[name].unit}`);
else await run(options);
