/**
 * Lists the commands with their help and their flags. run.ts answers `--help` and checks a command line from this list
 * alone, so this file must not import any code that runs a command.
 */
import { type JobAction, statusesFor } from '../jobs/job-status.js';
import { FILTER_FLAGS, type Flag, type FlagName } from './flags.js';

export interface CommandSyntax {
  /** A one-line description of the command, for the help. */
  readonly summary: string;
  /** The usage lines for the help. Each has the arguments that follow the command's name, and what that usage does. */
  readonly usages: readonly (readonly [words: string, meaning: string])[];
  /** The flags that the command accepts in addition to `COMMON_FLAGS`. */
  readonly flags?: readonly FlagName[];
  /** The help texts of flags that have a special meaning in this command. These flags are not used to filter jobs. */
  readonly ownFlags?: Partial<Record<FlagName, Flag>>;
  /** The maximum number of positional arguments after the command's name. The default is 0. */
  readonly maxWords?: number;
  /** The usage error if the first positional argument is missing, and no filter takes its place. */
  readonly missingWord?: string;
}

const MISSING_LIMIT = 'Specify the name of a limit. The command "limits" lists all limits.';
const ENQUEUE_FLAGS = {
  payload: { value: 'JSON', help: "the job's payload; only the worker validates it against the schema" },
  payloadVersion: { value: 'N', help: "the payload's version (default: that of the live handlers)" },
  lane: { value: 'NAME', help: 'the lane (default: that of the live handlers)' },
  priority: { value: 'NAME', help: 'lowest, low, normal, high or critical (default: as for --lane)' },
  businessKey: { value: 'KEY', help: 'create no job while a live job holds this key' },
  tag: { value: 'LIST', help: "the job's tags, separated by commas" },
  tenant: { value: 'ID', help: `the job's tenant; 7 is a number, and '"7"' is a string` },
  tenantField: { value: 'NAME', help: 'the option context.tenant (default: that of the live nodes)' },
  yes: { short: 'y', help: 'enqueue the job even if no live node would run it' },
};

/** The help lists the commands in this order. */
export const SYNTAX = {
  status: {
    summary: 'Show the schema, lanes, nodes, buckets, recent actions, and paused, held or changed limits',
    usages: [['', 'print an overview; exits with 1 only if the schema is missing or needs migrations']],
    flags: ['all'],
  },
  diagnose: {
    summary: 'Check the cluster and the database for problems',
    usages: [['', 'list each problem with its fix, worst first; exits with 6 if a problem is critical']],
    flags: ['all'],
  },
  jobs: {
    summary: 'List jobs, or group the failed jobs by error',
    usages: [
      ['[FILTER]', 'list jobs, newest first; for example --status failed --lane mail'],
      ['--errors', 'list the errors of the failed jobs, with a count for each error'],
    ],
    flags: [...FILTER_FLAGS, 'errors', 'limit', 'cursor', 'all'],
  },
  explain: {
    summary: 'Explain why a job has its current status',
    usages: [
      ['ID', "show the reason and what to do, then the job's details, steps, executions, log and stream"],
    ],
    maxWords: 1,
    missingWord: 'Specify the id of a job.',
  },
  steps: {
    summary: 'Show the steps of a job',
    usages: [['ID', "list the job's steps, waits, batches and undo, in the order in which they started"]],
    flags: ['limit'],
    ownFlags: { limit: { value: 'N', help: 'show only the last N steps, 1 to 1000 (default: 200)' } },
    maxWords: 1,
    missingWord: 'Specify the id of a job.',
  },
  batch: {
    summary: 'Show the progress of a batch',
    usages: [['ID', 'show the status and job counts of the batch; "jobs --batch ID" lists its jobs']],
    maxWords: 1,
    missingWord: 'Specify the id of a batch.',
  },
  schedules: {
    summary: 'List recurring schedules, or show one schedule with its occurrences',
    usages: [
      ['', 'list all schedules, with their last and next occurrence'],
      ['ID', 'show one schedule and the outcomes of its latest occurrences'],
    ],
    flags: ['tenant', 'limit', 'cursor', 'all'],
    maxWords: 1,
  },
  limits: {
    summary: 'List the limits of the cluster, or show one limit with its keys',
    usages: [
      ['', 'list all limits, with their current settings and their running and waiting jobs'],
      ['NAME', 'show one limit and its busiest keys'],
      ['NAME --key KEY', 'show one key of the limit'],
    ],
    flags: ['key', 'tenant', 'limit', 'all'],
    ownFlags: { limit: { value: 'N', help: 'the number of keys, 1 to 1000 (default: 20)' } },
    maxWords: 1,
  },
  dashboard: {
    summary: 'Serve the dashboard on 127.0.0.1',
    usages: [['', 'print a URL with an access token, and serve the dashboard until you press Ctrl-C']],
    flags: ['port', 'all'],
    ownFlags: { all: { help: 'show all instances of --config; this is the default' } },
  },
  enqueue: {
    summary: 'Enqueue a job by its name',
    usages: [['NAME', 'enqueue one job; for example report.build --payload \'{"month":"2026-11"}\'']],
    flags: [
      ...(Object.keys(ENQUEUE_FLAGS) as FlagName[]),
      ...(['payloadFile', 'delay', 'runAt', 'idempotencyKey', 'onConflict', 'orderKey', 'pick'] as const),
    ],
    ownFlags: ENQUEUE_FLAGS,
    maxWords: 1,
    missingWord: 'Specify the name of the job.',
  },
  trigger: {
    summary: 'Run a recurring schedule once, now',
    usages: [['ID', 'add one run, without changing the regular due times']],
    flags: ['overlap'],
    maxWords: 1,
    missingWord: 'Specify the id of the schedule.',
  },
  'delete-schedule': {
    summary: 'Delete a dormant schedule, and cancel its jobs',
    usages: [['ID', 'delete a @Recurring schedule that no live node declares']],
    flags: ['yes'],
    maxWords: 1,
    missingWord: 'Specify the id of the schedule.',
  },
  cancel: jobAction('Cancel jobs, and abort their running handlers', 'cancel', 'cancel'),
  abandon: jobAction('Cancel jobs without undoing their steps', 'abandon', 'cancel'),
  redrive: jobAction('Run failed jobs again, with a fresh set of retries', 'redrive', 'redrive'),
  fork: {
    summary: 'Run a job again from one of its steps, as a new job',
    usages: [['ID --from STEP', 'copy the steps before STEP into a new job; the original is not changed']],
    flags: ['from'],
    ownFlags: { from: { value: 'STEP', help: 'the first step that runs again' } },
    maxWords: 1,
    missingWord: 'Specify the id of a job.',
  },
  discard: jobAction('Delete ended jobs with their payloads, steps and logs', 'discard', 'discard'),
  'run-now': jobAction('Make delayed jobs, job retries and step retries due now', 'run now', 'reschedule'),
  move: {
    ...jobAction('Give jobs another lane or priority, with --to-lane or --to-priority', 'move', 'move'),
    flags: [...FILTER_FLAGS, 'toLane', 'toPriority', 'yes', 'seen'],
  },
  pause: jobAction('Pause jobs, a lane or a schedule', 'pause', 'pause', [
    ['lane NAME', 'start no jobs in the lane, including jobs that are enqueued later'],
    ['schedule ID', 'stop the schedule from creating jobs'],
  ]),
  resume: jobAction('Resume jobs, a lane, a schedule or a node', 'resume', 'resume', [
    ['lane NAME', 'resume a paused or drained lane'],
    ['schedule ID', 'resume a paused schedule, starting with its next occurrence'],
    ['node ID', 'let a drained node take jobs again'],
  ]),
  drain: {
    summary: 'Stop a lane, node or bucket from taking jobs, and let its running jobs finish',
    usages: [
      ['lane NAME', 'drain the lane on all nodes, until you resume it'],
      ['node ID', 'drain the node, until you resume or restart it'],
      ['bucket ID', 'drain the bucket; its node opens a new bucket instead'],
    ],
    flags: ['yes'],
    maxWords: Infinity,
    missingWord: 'Specify the lane, node or bucket to drain.',
  },
  signal: {
    summary: 'Send a workflow signal to the jobs that wait for it',
    usages: [
      ['NAME', 'send the signal; for example shipment.delivered --key 42 --payload \'{"signedBy":"Ann"}\''],
    ],
    flags: ['key', 'id', 'payload', 'payloadFile', 'tenant', 'pick', 'yes'],
    ownFlags: {
      key: {
        value: 'KEY',
        help: 'send to the jobs that wait with this key (default: the jobs that wait without a key)',
      },
      tenant: { value: 'ID', isExact: true, help: 'the tenant, if the signal is perTenant' },
      id: { value: 'ID', help: 'an id for deduplication; signals with the same key and id count only once' },
      yes: { short: 'y', help: 'send even if no job waits, and a value starts or ends with white space' },
    },
    maxWords: 1,
    missingWord: 'Specify the name of the signal.',
  },
  'pause-limit': {
    summary: 'Pause a limit, so that no job under it starts',
    usages: [['NAME', 'pause the limit on all nodes until you resume it; running jobs continue']],
    flags: ['tenant', 'yes'],
    ownFlags: { tenant: { value: 'ID', help: 'not supported; use hold-limit to stop one tenant' } },
    maxWords: 1,
    missingWord: MISSING_LIMIT,
  },
  'resume-limit': {
    summary: 'Resume a limit that is paused, on hold or stopped by its breaker',
    usages: [
      ['NAME', 'end the pause and all holds, and close all circuit breakers of the limit'],
      ['NAME --key KEY', 'end only the hold on that key, and close its breaker'],
    ],
    flags: ['key', 'tenant', 'yes'],
    maxWords: 1,
    missingWord: MISSING_LIMIT,
  },
  'hold-limit': {
    summary: 'Put a limit on hold, so that no job under it starts for a given time',
    usages: [
      ['NAME DURATION', 'hold the limit for a duration such as 30s; an existing longer hold is kept'],
      ['NAME DURATION --key KEY', 'hold only the jobs with that key'],
    ],
    flags: ['key', 'tenant', 'yes'],
    // A duration may be typed as several arguments without quotes, such as `1 hour 30 minutes`.
    maxWords: Infinity,
    missingWord: 'Specify the name of a limit and a duration, such as 30s.',
  },
  'set-limit': {
    summary: 'Change the concurrency or rate of a limit on all nodes',
    usages: [
      ['NAME [--concurrency N] [--rate RATE]', 'override the values in your code until you run clear-limit'],
      ['NAME --key KEY [--concurrency N] [--rate RATE]', 'give that key its own values'],
    ],
    flags: ['concurrency', 'rate', 'key', 'tenant', 'yes'],
    // A rate may be typed as several arguments without quotes, such as `--rate 100 / 1m`.
    maxWords: Infinity,
    missingWord: 'Specify exactly one limit, and pass --concurrency, --rate or both.',
  },
  'clear-limit': {
    summary: 'Remove the values that set-limit has set',
    usages: [
      ['NAME', 'use the concurrency and rate from your code again; keys keep their own values'],
      ['NAME --key KEY', 'remove the own values of that key'],
    ],
    flags: ['key', 'tenant', 'yes'],
    maxWords: 1,
    missingWord: MISSING_LIMIT,
  },
  'unblock-limit': {
    summary: 'Unblock the jobs that wait behind a failed job under a limit',
    usages: [
      ['NAME --key KEY', 'unblock the jobs with that key; the failed job stays in the dead letter'],
      ['NAME', 'unblock a limit that has no keys'],
    ],
    flags: ['key', 'tenant', 'yes'],
    maxWords: 1,
    missingWord: MISSING_LIMIT,
  },
  'rotate-key': {
    summary: 'Wrap the data keys with your current encryption key, and start a new data key',
    usages: [['--config FILE', 'rotate; every process must have the current key before you run this']],
    flags: ['skipUnreadable'],
  },
  'remove-tenant': {
    summary: "Delete a tenant's schedules, jobs, signals, keys and limit values",
    usages: [['ID --yes', 'remove the tenant; repeat this until no job is left']],
    flags: ['yes', 'tenantField'],
    ownFlags: { yes: { short: 'y', help: 'confirm; without this flag, nothing is changed' } },
    maxWords: 1,
    missingWord: 'Specify the tenant to remove.',
  },
  'stop-archiving': {
    summary: 'Let retention delete expired jobs without archiving them',
    usages: [['--yes', 'turn archiving off; first remove the option retention.archive from all nodes']],
    flags: ['yes'],
    ownFlags: { yes: { short: 'y', help: 'confirm; without this flag, nothing is changed' } },
  },
  migrate: {
    summary: 'Create the schema, or bring it up to date',
    usages: [['', 'apply the missing migrations']],
    flags: ['all'],
  },
  sql: {
    summary: 'Print the migrations as SQL, without connecting to a database',
    usages: [
      ['', 'print all migrations, for an empty database'],
      ['--from N', 'print the migrations after migration N; "status" shows the current N'],
    ],
    flags: ['from'],
  },
} satisfies Record<string, CommandSyntax>;

export type CommandName = keyof typeof SYNTAX;

export function isCommandName(word: string): word is CommandName {
  return Object.hasOwn(SYNTAX, word);
}

/** Returns the syntax of a command that acts on one job, on the jobs of a filter, or on the targets in `otherUsages`. */
function jobAction(
  summary: string,
  verb: string,
  action: JobAction | 'discard',
  otherUsages: CommandSyntax['usages'] = [],
): CommandSyntax {
  return {
    summary,
    usages: [
      ['ID', 'apply to one job'],
      ['FILTER', 'preview the matching jobs, without changing them'],
      ['FILTER --yes', 'apply to all matching jobs'],
      ...otherUsages,
    ],
    flags: [...FILTER_FLAGS, 'yes', 'seen'],
    maxWords: Infinity,
    missingWord:
      `Specify which jobs to ${verb}, with a job id or a filter. ` +
      `To select all jobs, pass --status ${statusesFor(action).join(',')}`,
  };
}
