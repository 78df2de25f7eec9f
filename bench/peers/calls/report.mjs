/** Turns the rounds of a row into medians, checks its goals, and ranks the rows by their distance from their references. */
import { baselineOf } from '../baseline.mjs';
import { median } from '../numbers.mjs';
import { format, printTable } from '../report.mjs';
import { ROWS } from './rows/index.mjs';

const HEADINGS = {
  cpu: 'CPU ms',
  nodeCpu: 'Node ms',
  serverCpu: 'server ms',
  statements: 'statements',
  kilobytes: 'network kB',
  logKilobytes: 'WAL kB',
  tookMs: 'took ms',
  p50: 'p50 ms',
  startP50: 'p50 ms to start',
};
const MAX_STATEMENTS = 15;
const MAX_STATEMENT_LENGTH = 140;
const BASELINE = baselineOf('ratchet');

/** A goal that names a peer is left out on a store on which that peer does not run. */
function judge(goal, entries, size) {
  const { figure, of, ofFigure, isForEach, atMost } = goal;
  const divisor =
    of || ofFigure ? entries[of ?? 'ratchet']?.medians[ofFigure ?? figure] : isForEach ? size : 1;
  const value = entries.ratchet?.medians[figure] / divisor;
  return Number.isNaN(value) ? [] : { ...goal, value, verdict: value <= atMost ? 'met' : 'missed' };
}

export function summarize({ name, store, size }, roundsByEntry) {
  const { goals = [], rankBy = 'cpu' } = ROWS[name];
  const entries = {};
  for (const [entry, rounds] of Object.entries(roundsByEntry)) {
    const medianOf = (figure) => [figure, median(rounds.map((round) => round[figure]))];
    entries[entry] = { medians: Object.fromEntries(Object.keys(rounds[0]).map(medianOf)), rounds };
  }
  const valueOf = (entry) => entries[entry]?.medians[rankBy];
  const [reference] = Object.keys(entries)
    .filter((entry) => entry !== 'ratchet' && entry !== BASELINE)
    .sort((a, b) => valueOf(a) - valueOf(b));
  return {
    name,
    store,
    size,
    entries,
    rankBy,
    reference,
    distance: valueOf('ratchet') / valueOf(reference),
    goals: goals.flatMap((goal) => judge(goal, entries, size)),
  };
}

export function printResult({ name, store, size, entries, goals, statements }) {
  const all = Object.entries(entries);
  const figures = Object.keys(HEADINGS).filter((figure) => all.some(([, { medians }]) => figure in medians));
  function lineOf([entry, { medians, rounds }]) {
    const cpu = rounds.map((round) => round.cpu);
    return [
      entry,
      ...figures.map((figure) => format(medians[figure])),
      `${format(Math.min(...cpu))} to ${format(Math.max(...cpu))}`,
      format(entries.ratchet?.medians.cpu / medians.cpu),
    ];
  }
  console.log(`\n${name} on ${store}: ${size} ${ROWS[name].unit}`);
  printTable([
    ['', ...figures.map((figure) => HEADINGS[figure]), 'range of CPU', 'ratchet/this'],
    ...all.map(lineOf),
  ]);
  for (const { figure, of, ofFigure, isForEach, atMost, value, verdict } of goals) {
    const reference = of ?? HEADINGS[ofFigure];
    const bound = `${atMost}${reference ? ` × ${reference}` : ''}${isForEach ? ' for each' : ''}`;
    console.log(`  ${verdict.padEnd(6)} ${HEADINGS[figure]} ≤ ${bound}: ${format(value)}`);
  }
  for (const { text, calls, ms } of statements?.slice(0, MAX_STATEMENTS) ?? []) {
    const start = text.replaceAll(/\s+/g, ' ').trim().slice(0, MAX_STATEMENT_LENGTH);
    console.log(`  ${`${calls}`.padStart(6)} × ${format(ms).padStart(6)} ms   ${start}`);
  }
}

/** A peer does more than the least that is needed, so the distances from the plain driver have a ranking of their own. */
export function printRanking(results) {
  const ranked = results.filter(({ distance }) => distance > 0).sort((a, b) => b.distance - a.distance);
  const isPlain = ({ reference }) => reference === 'plain';
  printRanked(
    'the best peer on the same database, or from an easier case',
    ranked.filter((result) => !isPlain(result)),
  );
  printRanked('the work that is needed', ranked.filter(isPlain));
}

function printRanked(title, results) {
  if (results.length === 0) return;
  const figures = ['cpu', 'statements', 'kilobytes'];
  function lineOf({ name, store, size, entries, rankBy, reference, distance, goals }) {
    const [ours, theirs] = [entries.ratchet.medians, entries[reference].medians];
    return [
      name,
      store,
      rankBy === 'cpu' ? reference : `${reference}, by ${HEADINGS[rankBy]}`,
      goals.some(({ verdict }) => verdict === 'missed') ? 'missed' : (goals[0]?.verdict ?? ''),
      `${size}`,
      format(distance),
      ...figures.flatMap((figure) => [format(ours[figure]), format(theirs[figure])]),
    ];
  }
  const headings = ['row', 'store', 'reference', 'goal', 'size', 'distance'];
  console.log(`\nRanked by the distance from ${title}`);
  printTable(
    [[...headings, ...figures.flatMap((figure) => [HEADINGS[figure], 'theirs'])], ...results.map(lineOf)],
    4,
  );
}
