/**
 * `npm run bench:keys -- [--baseline FOLDER] [--only TEXT] [--rounds N]`: measures the time that an enqueue with keys takes for
 * each job on PostgreSQL. FOLDER is another checkout that has been built. The two builds then take turns, round by round.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { median } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const { values } = parseArgs({
  options: {
    baseline: { type: 'string' },
    only: { type: 'string', default: '' },
    rounds: { type: 'string', default: '9' },
  },
});
const rounds = Number(values.rounds);
if (!Number.isInteger(rounds) || rounds < 1)
  throw new Error(`--rounds must be a whole number above 0, but it is "${values.rounds}".`);

const KINDS = ['idempotency', 'return', 'replace', 'debounce'];
const WAYS = [
  { way: 'SQL', jobsPerCall: 1, calls: 200 },
  { way: '1 job', jobsPerCall: 1, calls: 200 },
  { way: '5 jobs', jobsPerCall: 5, calls: 50 },
  { way: '1000 jobs', jobsPerCall: 1_000, calls: 1 },
];
const cases = WAYS.flatMap((way) =>
  KINDS.map((kind) => ({ ...way, kind, title: `${way.way}, ${kind}` })),
).filter(({ title }) => title !== 'SQL, debounce' && title.includes(values.only));
if (cases.length === 0)
  throw new Error(`No case has "${values.only}" in its title. Try "1000 jobs" or "replace".`);

// A wait for the disk would hide the differences.
const server = await startServer(['-c', 'synchronous_commit=off']);
const builds = [];
try {
  builds.push(await startBuild('keys', resolve(import.meta.dirname, '..')));
  if (values.baseline) builds.push(await startBuild('keys_baseline', values.baseline));
  console.log(`Median µs for each job${values.baseline ? ", and its ratio to the baseline's time" : ''}:`);
  for (const each of cases) console.log(each.title.padEnd(24), await compare(each));
} finally {
  for (const build of builds) await build.close();
  await server.stop();
}

async function compare(each) {
  const times = new Map(builds.map((build) => [build, { free: [], taken: [] }]));
  // Round 0 warms up.
  for (let round = 0; round <= rounds; round += 1) {
    for (const build of round % 2 ? builds : builds.toReversed()) {
      for (const measured of Object.values(times.get(build))) {
        const micros = await build.measure({ ...each, round });
        if (round > 0) measured.push(micros);
      }
    }
  }
  const [own, baseline] = times.values();
  const cells = Object.entries(own).map(([state, micros]) => {
    const ratio = baseline && median(micros.map((time, at) => time / baseline[state][at]));
    return `${state} ${median(micros).toFixed(0).padStart(4)} ${ratio?.toFixed(2) ?? ''}`;
  });
  return cells.join('   ');
}

/** Each build gets a process, because one process cannot load two copies of Ratchet. */
async function startBuild(database, folder) {
  const { url } = await freshDatabase(server.url, database);
  const child = fork(resolve(import.meta.dirname, 'keys-node.mjs'), [folder, url]);
  const exited = once(child, 'exit');
  const nextReply = async () => {
    const [reply] = await Promise.race([once(child, 'message'), exited.then(() => [])]);
    if (reply === undefined) throw new Error(`The process for ${folder} has failed. Is that checkout built?`);
    return reply;
  };
  await nextReply();
  return {
    measure(round) {
      child.send(round);
      return nextReply();
    },
    close() {
      child.kill();
      return exited;
    },
  };
}
