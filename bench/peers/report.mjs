/** From the rounds of a scenario to medians, ratios and goals, and those as text. */
import { median } from './numbers.mjs';

const HEADINGS = {
  rate: 'jobs/s',
  processCpu: 'process µs/job',
  serverCpu: 'server µs/job',
  cpu: 'CPU µs/job',
  jobs: 'backlog',
  p50: 'p50 ms',
  p99: 'p99 ms',
  peak: 'peak RSS MB',
  heap: 'live heap MB',
  growth: 'heap late/early',
};

/** Ratchet's figure against the best that was measured `of` the goal's rivals; the figure itself if it names none. */
function judge(goal, entries) {
  const valueOf = (name) => entries[name]?.medians[goal.figure];
  const rivals = goal.of?.filter((name) => name in entries).sort((a, b) => valueOf(a) - valueOf(b));
  const against = rivals?.at(goal.atLeast ? -1 : 0);
  const ratio = valueOf('ratchet') / (rivals ? valueOf(against) : 1);
  if (!Number.isFinite(ratio)) return { ...goal, verdict: 'not measured' };
  const met = goal.atLeast ? ratio >= goal.atLeast : ratio <= goal.atMost;
  return { ...goal, against, ratio, verdict: met ? 'met' : 'missed' };
}

export function summarize({ title, goals }, measured) {
  const entries = {};
  for (const { name, rounds } of measured) {
    const medians = Object.keys(rounds[0]).map((figure) => [
      figure,
      median(rounds.map((round) => round[figure])),
    ]);
    entries[name] = { medians: Object.fromEntries(medians), rounds };
  }
  return { title, entries, goals: goals.map((goal) => judge(goal, entries)) };
}

function format(value) {
  if (!Number.isFinite(value)) return '-';
  return value < 10 ? value.toFixed(2) : Math.round(value).toLocaleString('en').replaceAll(',', ' ');
}

export function print(scenario, { title, entries, goals }) {
  const [main, ...others] = Object.keys(Object.values(entries)[0].medians);
  const rows = [['', HEADINGS[main], 'range', 'ratchet/this', ...others.map((figure) => HEADINGS[figure])]];
  for (const [name, { medians, rounds }] of Object.entries(entries)) {
    const values = rounds.map((round) => round[main]);
    rows.push([
      name,
      format(medians[main]),
      `${format(Math.min(...values))} to ${format(Math.max(...values))}`,
      format(entries.ratchet?.medians[main] / medians[main]),
      ...others.map((figure) => format(medians[figure])),
    ]);
  }
  const widths = rows[0].map((_, i) => Math.max(...rows.map((row) => row[i].length)));
  console.log(`\n${scenario}: ${title}`);
  for (const row of rows) {
    console.log(
      `  ${row.map((cell, i) => (i ? cell.padStart(widths[i]) : cell.padEnd(widths[i]))).join('   ')}`,
    );
  }
  for (const { figure, atLeast, atMost, of, against, ratio, verdict } of goals) {
    const bound = atLeast ? `≥ ${atLeast}` : `≤ ${atMost}`;
    const rival = of ? ` × ${against ?? of.join(', ')}` : '';
    const absent = against ? of.filter((name) => !(name in entries)) : [];
    const caveat = absent.length > 0 ? ` (without ${absent.join(', ')})` : '';
    console.log(`  ${verdict.padEnd(12)} ${HEADINGS[figure]} ${bound}${rival}: ${format(ratio)}${caveat}`);
  }
}
