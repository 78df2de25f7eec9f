/** Turns the rounds of a scenario into medians, checks the goals against the medians, and prints both. */
import { median } from './numbers.mjs';

const HEADINGS = {
  rate: 'jobs/s',
  processCpu: 'process µs/job',
  serverCpu: 'server µs/job',
  cpu: 'CPU µs/job',
  statements: 'statements/job',
  logBytes: 'WAL bytes/job',
  readBytes: 'bytes read/job',
  rows: 'rows written/job',
  claimEntries: 'claim index entries/job',
  indexEntries: 'all index entries/job',
  lockWaits: 'waiting for a lock',
  outOfOrder: 'jobs out of order',
  enqueueServerCpu: 'of server µs: enqueue',
  enqueueProcessCpu: 'of process µs: enqueue',
  jobsShare: 'largest % of jobs',
  statementsShare: 'largest % of statements',
  rowsShare: 'largest % of rows',
  logBytesShare: 'largest % of WAL',
  serverCpuShare: 'largest % of server CPU',
  jobs: 'backlog',
  p50: 'p50 ms',
  p99: 'p99 ms',
  claims: 'claims/job',
  admissions: 'admissions/job',
  busy: 'slots busy %',
  importMs: 'import ms',
  nestMs: '@nestjs/core ms',
  importRatio: 'import/@nestjs/core',
  peak: 'peak RSS MB',
  heap: 'live heap MB',
  growth: 'heap late/early',
};

/**
 * Compares Ratchet's figure with the best figure among the entries that the goal lists in `of`. The bound of a goal
 * without `of` applies to Ratchet's figure itself.
 */
function judge(goal, entries, subject) {
  const valueOf = (name) => entries[name]?.medians[goal.figure];
  const rivals = goal.of?.filter((name) => name in entries).sort((a, b) => valueOf(a) - valueOf(b));
  const against = rivals?.at(goal.atLeast ? -1 : 0);
  const ratio = valueOf(subject) / (rivals ? valueOf(against) : 1);
  if (!Number.isFinite(ratio)) return { ...goal, verdict: 'not measured' };
  const met = goal.atLeast ? ratio >= goal.atLeast : ratio <= goal.atMost;
  return { ...goal, against, ratio, verdict: met ? 'met' : 'missed' };
}

export function summarize({ title, goals, subject = 'ratchet' }, measured) {
  const entries = {};
  for (const { name, rounds } of measured) {
    const medians = Object.keys(rounds[0]).map((figure) => [
      figure,
      median(rounds.map((round) => round[figure])),
    ]);
    entries[name] = { medians: Object.fromEntries(medians), rounds };
  }
  const judged = goals.map((goal) => judge(goal, entries, goal.subject ?? subject));
  return { title, subject, entries, goals: judged.filter((goal) => !goal.isOptional || 'ratio' in goal) };
}

export function format(value) {
  if (!Number.isFinite(value)) return '-';
  if (value > 0 && value < 0.1) return value.toPrecision(2);
  if (value < 100) return value.toFixed(value < 10 ? 2 : 1);
  return Math.round(value).toLocaleString('en').replaceAll(',', ' ');
}

/** The first figure is followed by its range. Each figure that a goal compares is followed by Ratchet's ratio to it. */
function columnsOf(entries, goals, subject) {
  const figures = new Set(Object.values(entries).flatMap(({ medians }) => Object.keys(medians)));
  const hasRatios = subject in entries && Object.keys(entries).length > 1;
  return [...figures].flatMap((figure, index) => {
    const value = ({ medians }) => format(medians[figure]);
    const ratio = ({ medians }) => format(entries[subject]?.medians[figure] / medians[figure]);
    function range({ rounds }) {
      const values = rounds.map((round) => round[figure]);
      return `${format(Math.min(...values))} to ${format(Math.max(...values))}`;
    }
    const isCompared =
      index === 0 || goals.some((goal) => goal.of && !goal.subject && goal.figure === figure);
    return [
      { heading: HEADINGS[figure], cellOf: value },
      ...(index === 0 ? [{ heading: 'range', cellOf: range }] : []),
      ...(isCompared && hasRatios ? [{ heading: `${subject}/this`, cellOf: ratio }] : []),
    ];
  });
}

export function print(scenario, { title, subject, entries, goals, seconds }) {
  const columns = columnsOf(entries, goals, subject);
  const table = [
    ['', ...columns.map(({ heading }) => heading)],
    ...Object.entries(entries).map(([name, entry]) => [name, ...columns.map(({ cellOf }) => cellOf(entry))]),
  ];
  // A table with many figures is turned, so that it fits on a screen.
  const isWide = columns.length > 2 * table.length;
  const rows = isWide ? table[0].map((_, i) => table.map((row) => row[i])) : table;
  console.log(`\n${scenario}: ${title} (took ${seconds} s)`);
  printTable(rows);
  for (const { subject: judged, figure, atLeast, atMost, of, against, ratio, verdict } of goals) {
    const bound = atLeast ? `≥ ${atLeast}` : `≤ ${atMost}`;
    const rival = of ? ` × ${against ?? of.join(', ')}` : '';
    const absent = against ? of.filter((name) => !(name in entries)) : [];
    const caveat = absent.length > 0 ? ` (without ${absent.join(', ')})` : '';
    const what = judged ? `${judged}: ${HEADINGS[figure]}` : HEADINGS[figure];
    console.log(`  ${verdict.padEnd(12)} ${what} ${bound}${rival}: ${format(ratio)}${caveat}`);
  }
}

/** Aligns the first `textColumns` columns to the left, and the others to the right. */
export function printTable(rows, textColumns = 1) {
  const widths = rows[0].map((_, i) => Math.max(...rows.map((row) => row[i].length)));
  const align = (cell, i) => (i < textColumns ? cell.padEnd(widths[i]) : cell.padStart(widths[i]));
  for (const row of rows) console.log(`  ${row.map(align).join('   ')}`);
}
