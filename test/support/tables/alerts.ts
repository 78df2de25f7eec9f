/** Builds the table of alerts in docs/operations.md from monitoring/alerts.yml. */
import { code, type Tables } from './markdown.js';
import { readSource } from './sources.js';

/** The numbers in a rule's expression: its last comparison with `>`, and its first time range. */
interface Numbers {
  readonly threshold: number;
  readonly range: string;
}

/** Says each expression in words. A rule's `summary` cannot serve for this, because it is a template without the threshold. */
const CONDITIONS: Readonly<Record<string, (numbers: Numbers) => string>> = {
  RatchetJobsWaiting: ({ threshold }) => `The oldest due job has waited over ${threshold / 60}m.`,
  RatchetNoWorker: () => 'Prometheus receives no metrics from any worker.',
  RatchetLaneBlocked: () => 'Jobs are due, but no slot has become free for 5m, or for 10s in a deadlock.',
  RatchetHeartbeatLate: () => "A node's last heartbeat is older than `heartbeat.grace`.",
  RatchetJobsUnsaved: ({ range }) => `A buffered job was lost in the last ${range}.`,
  RatchetKeyUnavailable: () => 'A process cannot use an encryption key.',
  RatchetStepsChanged: () => 'A node holds a job, because its code does not fit the recorded steps.',
  RatchetHandlersHung: () => 'Handlers keep running after a timeout or cancel.',
  RatchetJobStuck: () =>
    'A running job has no timeout or progress for an hour, or makes its schedule skip 3 runs.',
  RatchetDeadLetterGrows: ({ range }) => `A job failed permanently in the last ${range}.`,
  RatchetManyFailures: ({ threshold }) => `Over ${threshold * 100}% of the executions of one job name fail.`,
  RatchetServiceDown: () => 'The jobs of one name are snoozed because a service is down, and none succeeds.',
  RatchetLimitPaused: () => 'Jobs wait for a paused limit.',
  RatchetBreakerOpen: () => 'A circuit breaker is open, and jobs wait for its limit.',
  RatchetCrashes: ({ range }) => `In the last ${range}, a node died while it was running jobs.`,
  RatchetSchedulesMissed: ({ range }) => `A schedule missed an occurrence in the last ${range}.`,
  RatchetEventLoopStalls: ({ threshold }) =>
    `The event loop is blocked for over ${threshold}s at least once a minute.`,
  RatchetDatabaseErrors: () => 'Database requests keep failing.',
  RatchetDatabaseSlow: ({ threshold }) =>
    `Over 5% of the requests that claim jobs or record outcomes take over ${threshold * 1000}ms.`,
  RatchetWakeupsDown: () => 'A node is disconnected from the coordinator.',
  RatchetEncryptionWaiting: () => 'Encryption waits for other nodes.',
  RatchetSpoolActive: () => 'A process sends new jobs to the spool.',
  RatchetArchiveFailing: ({ threshold, range }) =>
    `Archiving has failed ${Math.floor(threshold) + 1} times in the last ${range}.`,
  RatchetBacklogUnreported: () => 'No process reports the backlog.',
};

export function alertTables(): Tables {
  const rules = readSource('monitoring/alerts.yml')
    .split(/^ +- (?=alert: )/m)
    .slice(1);
  return { alerts: [['Alert', 'Severity', 'Fires when', 'Must last', 'What to do'], ...rules.map(rowOf)] };
}

/** Each field of a rule is on one line, so the file needs no YAML parser. */
function rowOf(rule: string): string[] {
  const field = (key: string) => new RegExp(`^ *${key}: ('?)(.+)\\1$`, 'm').exec(rule)?.[2] ?? '';
  const name = field('alert');
  const condition = CONDITIONS[name]?.({
    threshold: Number(/.*> ([\d.]+)/.exec(field('expr'))?.[1]),
    range: /\[(\w+)\]/.exec(field('expr'))?.[1] ?? '',
  });
  if (!condition)
    throw new Error(
      `Add ${name} to CONDITIONS in test/support/tables/alerts.ts, and run "npm run docs:tables".`,
    );
  const severity = /severity: (\w+)/.exec(field('labels'))?.[1] ?? '';
  const runbook = field('runbook_url').split('#')[1];
  return [
    code(name),
    severity,
    condition,
    field('for'),
    runbook ? `[Runbook](#${runbook})` : field('description'),
  ];
}
