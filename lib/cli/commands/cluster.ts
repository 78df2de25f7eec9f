/**
 * The commands for the whole cluster, which execute.ts registers. `status` prints an overview, and `diagnose` lists
 * problems.
 */
import { RatchetMonitor } from '../../events/ratchet-monitor.js';
import { statesOf } from '../../admin/operator/limit-words.js';
import { Operator, type ShownNode } from '../../admin/operator/operator.js';
import { roundedDuration } from '../../store/findings/words.js';
import { type BucketInfo, type LaneInfo, RatchetBuckets } from '../../client/control/ratchet-buckets.js';
import { type BacklogInfo, RatchetStatistics } from '../../admin/statistics/ratchet-statistics.js';
import type { Command } from '../command.js';
import { paragraphs, section, table } from '../text.js';
import { deadLetterLine } from './jobs.js';
import { limitTable } from './limits.js';

const LATEST_ACTIONS = 5;
const STATES = ['due', 'waiting', 'delayed', 'running', 'paused'] as const;

export const status: Command = {
  usesDefaultInstance: true,
  async run({ session }) {
    const database = await session.database();
    const { version, needed } = database;
    const schema = {
      name: session.schema,
      version,
      needed,
      behind: version < needed,
    };
    if (schema.behind) return { json: { schema }, lines: session.describe(database), exit: 'behind' };

    const app = await session.app();
    const lanes = await app.get(RatchetBuckets).lanes();
    const buckets = await app.get(RatchetBuckets).list();
    const nodes = await app.get(Operator).withHeartbeatFacts(await app.get(RatchetMonitor).nodes());
    const backlog = await app.get(RatchetStatistics).backlog();
    const { total, estimated } = await app.get(RatchetStatistics).deadLetter();
    const limits = (await app.get(Operator).limits()).filter((limit) => !statesOf(limit).includes('active'));
    const actions = await app.get(Operator).actions({ limit: LATEST_ACTIONS });
    const sums = STATES.map((key) => [key, backlog.reduce((sum, part) => sum + part[key], 0)] as const);
    return {
      counts: { ...Object.fromEntries(sums), failed: total },
      isEstimated: estimated || backlog.some((part) => part.estimated),
      json: { schema, lanes, backlog, limits, deadLetter: { total, estimated }, nodes, buckets, actions },
      lines: paragraphs(
        [...session.describe(database), deadLetterLine({ total, estimated })],
        laneTable(lanes, backlog),
        limitTable(limits),
        nodes.length > 0 ? nodeTable(nodes) : ['No node is running.'],
        nodes.flatMap(({ warning }) => warning ?? []),
        bucketTable(buckets),
        table(actions, {
          time: (act) => act.at,
          user: (act) => act.actor,
          via: (act) => act.via,
          action: (act) => act.sentence,
        }),
      ),
    };
  },
};

function laneTable(lanes: readonly LaneInfo[], backlog: readonly BacklogInfo[]): string[] {
  const rows = lanes.map((lane) => ({ ...lane, parts: backlog.filter((part) => part.lane === lane.name) }));
  const sum =
    (key: 'due' | 'waiting' | 'heldByLimit' | 'atWait' | 'delayed' | 'running' | 'paused') =>
    ({ parts }: (typeof rows)[number]): string =>
      `${parts.some((part) => part.estimated) ? '~' : ''}${parts.reduce((jobs, part) => jobs + part[key], 0)}`;
  const sumIfAny = (key: 'waiting' | 'heldByLimit' | 'atWait') =>
    backlog.some((part) => part[key]) ? sum(key) : () => undefined;
  return table(rows, {
    lane: (lane) => lane.name,
    state: (lane) => (lane.pausedAt ? 'paused' : lane.nodes.length > 0 ? 'active' : 'no node'),
    due: sum('due'),
    waiting: sumIfAny('waiting'),
    'held by a limit': sumIfAny('heldByLimit'),
    'waiting at a step': sumIfAny('atWait'),
    delayed: sum('delayed'),
    running: sum('running'),
    paused: sum('paused'),
    'oldest due job': ({ parts }) =>
      age(Math.max(0, ...parts.map((part) => part.oldestDueMs ?? 0)) || undefined),
  });
}

function nodeTable(nodes: readonly ShownNode[]): string[] {
  return table(nodes, {
    node: (node) => node.id,
    state: (node) => node.status + (node.drainedAt ? ', drained' : ''),
    'last heartbeat': (node) => age(node.heartbeatAgeMs),
    version: (node) => node.version,
    encryption: (node) => node.encryption,
    lanes: (node) => node.lanes.join(', '),
  });
}

function bucketTable(buckets: readonly BucketInfo[]): string[] {
  return table(buckets, {
    bucket: (bucket) => bucket.id,
    state: (bucket) => bucket.status,
    lane: (bucket) => bucket.lane,
    priority: (bucket) => bucket.priority,
    node: (bucket) => bucket.node.id,
    started: (bucket) => bucket.begun,
    buffered: (bucket) => bucket.buffered,
    'longest running': (bucket) => age(bucket.oldestBegunMs),
  });
}

function age(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : roundedDuration(ms);
}

export const diagnose: Command = {
  usesDefaultInstance: true,
  async run({ session }) {
    const found = await (await session.app({ anySchema: true })).get(Operator).findings();
    const findings = found.map((finding) => ({ ...finding, fix: session.retargetCommands(finding.fix) }));
    const sections = findings.map(({ severity, code, sentence, fix, runbook }) =>
      section(`${severity.toUpperCase()} ${code}`, [sentence, `Fix: ${fix}`, `Runbook: ${runbook}`]),
    );
    return {
      json: { findings },
      lines: sections.length > 0 ? paragraphs(...sections) : ['No problems found.'],
      exit: findings.some(({ severity }) => severity === 'critical') ? 'critical' : 'done',
    };
  },
};
