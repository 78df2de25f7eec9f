/**
 * Maps commands and flags that users know from other queues and tools to the Ratchet equivalent. text.ts uses the map
 * for "did you mean" suggestions. These words are not aliases, so they must never run a command.
 */

const FAMILIAR_WORDS: Readonly<Record<string, readonly string[]>> = {
  redrive: ['retry', 'requeue', 'replay', 'rerun'],
  cancel: ['kill', 'abort', 'delete', 'remove', 'purge'],
  'run-now': ['reschedule', 'promote'],
  move: ['priority', 'prioritize', 'change-priority', 'set-priority', 'move-lane'],
  resume: ['unpause', 'undrain'],
  status: ['nodes', 'workers', 'lanes', 'queues', 'buckets', 'stats'],
  diagnose: ['doctor', 'health', 'check', 'stuck'],
  jobs: ['list', 'ls', 'find'],
  'jobs --errors': ['errors', 'failed', 'dead', 'dead-letter', 'dlq'],
  'explain ID': ['job', 'show', 'get', 'inspect', 'why', 'log', 'logs'],
  'steps ID': ['timeline', 'workflow', 'flow'],
  signal: ['send', 'emit', 'notify'],
  enqueue: ['add', 'push', 'create'],
  trigger: ['fire'],
  schedules: ['cron', 'recurring'],
  limits: ['keys', 'rates', 'throttle', 'concurrency'],
  dashboard: ['ui', 'web', 'serve'],
  '--instance': ['--group'],
  '--lane': ['--queue'],
  '--name': ['--job', '--type', '--handler'],
  '--status LIST': ['--all'],
  '--status failed': ['--failed', '--dead'],
  '--created-from': ['--since', '--after'],
  '--created-until': ['--until', '--before', '--older-than'],
  '--batch': ['--batch-id'],
  '--payload': ['--data'],
  '--rate': ['--rate-limit'],
  '--yes': ['--force', '-f'],
  '--env-file': ['--env', '--dotenv'],
  '--url': ['--db', '--database', '--database-url', '--connection'],
};

/**
 * Returns the command or flag that the user probably meant, or `undefined` if there is none.
 *
 * @param known - The commands or flags that are valid at this position.
 */
export function findEquivalent(typed: string, known: readonly string[]): string | undefined {
  const meant = Object.keys(FAMILIAR_WORDS).find((ours) =>
    FAMILIAR_WORDS[ours]?.includes(typed.toLowerCase()),
  );
  return known.some((word) => word === meant?.split(' ')[0]) ? meant : undefined;
}
