/**
 * Says which job names and tenants fill a large backlog, and how to get a flood out of the way. Called by job-findings.ts.
 * All numbers come from `JobsFacts.sample`, so each text says that they are estimates.
 */
import { type FindingFilter, filterFlags } from '../store/findings/filter-words.js';
import { command } from '../store/findings/fixes.js';
import { quoted } from '../store/findings/words.js';
import type { JobsFacts, NodeFacts, SampledJobs, WaitingJobs } from '../store/operations/reason-store.js';
import { defined } from '../support/collections/defined.js';
import type { FindingDraft } from './explanation.js';
import { slotsOf, sum } from './nodes.js';

const MIN_JOBS = 1_000;
/** A smaller sample could be a single page of a table, which says nothing about the other pages. */
const MIN_SAMPLED = 60;
const MIN_PERCENT = 10;
const FLOOD_LANE = 'flood';

/** Describes the jobs that fill the lane of an old job. If one tenant or name stands out, `filter` selects its jobs, and `fix` moves them. */
export function describeFlood(oldest: WaitingJobs, { sample = [], cluster, now }: JobsFacts) {
  const { lane } = oldest;
  const nodes = cluster.nodes.filter(({ silent, lanes }) => !silent && lanes.includes(lane));
  const handled = new Set(nodes.flatMap(({ handlers }) => handlers));
  const inState = (wanted: SampledJobs['state']) =>
    describe(sample.filter((jobs) => jobs.lane === lane && jobs.state === wanted && handled.has(jobs.name)));
  // A limit holds back most of its jobs, so those jobs count only if they are the ones that lack slots.
  const flood = inState('due') ?? (oldest.limited ? inState('limited') : undefined);
  if (!flood) return undefined;
  const { jobs, sentence, data } = flood;
  const tenant = data.tenants.find(({ percent }) => percent >= 30)?.tenant;
  const own = tenant === undefined ? jobs : jobs.filter((one) => one.tenant === tenant);
  const [name] = sharesOf(own, 'name').find(([, percent]) => percent >= (tenant ? 90 : 50)) ?? [];
  // A name that has the lane to itself delays no other job, and would only run more slowly after a move.
  const isShared =
    jobs.some((one) => one.name !== name) ||
    nodes.some(({ handlers, profile }) =>
      profile?.placements?.some(([own], at) => own === lane && handlers[at] !== name),
    );
  const filter: FindingFilter = {
    ...defined({ tenant, name }),
    lane,
    // A job with `atMostOnce` counts as limited in the sample, although users see it as pending.
    status: data.state === 'due' ? 'pending' : ['pending', 'waiting'],
    scheduled: { until: now },
  };
  if (lane === FLOOD_LANE || !(tenant || (name && isShared))) return { sentence, data, filter, fix: '' };
  const move = command('move', ...filterFlags(filter), `--to-lane=${FLOOD_LANE}`);
  const fix = nodes.every(sharesWithFallback)
    ? `If your nodes set \`serveLanes\`, add "${FLOOD_LANE}" to that option first. To let the other jobs start, run ${move}. ` +
      'Unless a node serves that lane, the moved jobs continue on one node, within a few minutes. Until then, the lane is reported as unserved. '
    : `To let the other jobs start, first deploy your nodes with the lane "${FLOOD_LANE}" in \`lanes\`, and in \`serveLanes\` if that is set. Then run ${move}. `;
  return {
    sentence,
    data,
    filter,
    fix: `${fix}A lower priority would not be enough, because overdue jobs gain priority. `,
  };
}

/** A fallback bucket gets up to half of a node's slots before any other bucket, so more than half must be unreserved. */
function sharesWithFallback(node: NodeFacts): boolean {
  const reserved = sum(node.profile?.lanes.map((lane) => lane.reserved) ?? []);
  return slotsOf(node) - reserved > Math.max(1, slotsOf(node) / 2);
}

/** Reports the lanes with many paused jobs, and those of `lateLanes` in which many jobs wait for limits. */
export function* heldBacklogFindings(
  { sample = [], now }: JobsFacts,
  lateLanes: ReadonlySet<string>,
): Iterable<FindingDraft> {
  const held = sample.filter(
    ({ lane, state }) => state === 'paused' || (state === 'limited' && lateLanes.has(lane)),
  );
  for (const jobs of Map.groupBy(held, ({ lane, state }) => `${state} ${lane}`).values()) {
    const found = describe(jobs);
    if (!found) continue;
    const { sentence, data } = found;
    const filter: FindingFilter =
      data.state === 'paused'
        ? { status: 'paused', lane: data.lane }
        : { status: 'waiting', lane: data.lane, scheduled: { until: now } };
    const fix =
      data.state === 'paused'
        ? `Run ${command('jobs', ...filterFlags(filter))} to list them. They stay until you resume or cancel them.`
        : `Run ${command('limits')} to see which limits hold them back.`;
    yield { code: 'backlog_held', severity: 'info', sentence, fix, data, filter };
  }
}

/** Describes jobs of one lane and state. Returns undefined if they are few. */
function describe(jobs: readonly SampledJobs[]) {
  const total = totalOf(jobs);
  if (!jobs[0] || total < MIN_JOBS || sum(jobs.map(({ count }) => count)) < MIN_SAMPLED) return undefined;
  const { lane, state } = jobs[0];
  const estimate = Number(total.toPrecision(2));
  const [names, tenants] = [sharesOf(jobs, 'name'), sharesOf(jobs, 'tenant')];
  const shown = (label: string, shares: typeof names): string =>
    shares.length > 0
      ? ` ${label}: ${shares.map(([key, percent]) => `${quoted(key)} ${percent}%`).join(', ')}.`
      : '';
  const kind = { due: 'due jobs', limited: 'due jobs with limits', paused: 'paused jobs' }[state];
  return {
    jobs,
    sentence: `By a sample, lane ${quoted(lane)} has about ${estimate} ${kind}.${shown('Job names', names)}${shown('Tenants', tenants)}`,
    data: {
      ...{ lane, state, estimate },
      names: names.map(([name, percent]) => ({ name, percent })),
      tenants: tenants.map(([tenant, percent]) => ({ tenant, percent })),
    },
  };
}

/** Returns the names or tenants that have a notable part of the jobs, largest first. */
function sharesOf(jobs: readonly SampledJobs[], field: 'name' | 'tenant'): [key: string, percent: number][] {
  const total = totalOf(jobs);
  return [...Map.groupBy(jobs, (one) => one[field] ?? '')]
    .map(([key, some]): [string, number] => [key, Math.round((100 * totalOf(some)) / total)])
    .filter(([key, percent]) => key !== '' && percent >= MIN_PERCENT)
    .sort(([, one], [, other]) => other - one);
}

const totalOf = (jobs: readonly SampledJobs[]): number =>
  sum(jobs.map(({ count, weight }) => count * weight));
