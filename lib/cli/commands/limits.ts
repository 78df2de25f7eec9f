/** `limits` shows the limits of the cluster and their keys; the commands that end in `-limit` are actions of the `Operator` on one. */
import { LimitNotFoundError } from '../../errors/limit-errors.js';
import { readAction } from '../../admin/operator/action.js';
import type { LimitActionText } from '../../admin/operator/limit-action.js';
import { numbersText, rateText, statesOf } from '../../admin/operator/limit-words.js';
import { Operator } from '../../admin/operator/operator.js';
import { asWord } from '../../store/findings/mends.js';
import type { LimitInfo, LimitKeyInfo, LimitUse } from '../../store/limit-store.js';
import type { Answer, Call, Command } from '../command.js';
import { type Cell, facts, onlyAlike, paragraphs, section, table } from '../text.js';
import { act, ACTING } from './actions.js';

export const limits: Command = {
  summary: 'List the limits of the cluster, or the keys of one',
  forms: [
    ['', 'each with its numbers in force, and its running and waiting jobs'],
    ['NAME', 'one, and its busiest keys (20, or --limit)'],
    ['NAME --key KEY', 'one of its keys'],
  ],
  flags: ['key', 'limit'],
  maxWords: 1,
  run: (call) => (call.exactWords[0] === undefined ? listLimits(call) : showLimit(call, call.exactWords[0])),
};

async function listLimits({ flags, session, misused }: Call): Promise<Answer> {
  if (flags.has('key') || flags.has('limit')) misused('Name the limit whose keys you want to see.');
  const all = await (await session.app()).get(Operator).limits();
  return {
    json: { limits: all },
    lines: all.length > 0 ? limitTable(all) : ['No worker has declared a limit.'],
  };
}

async function showLimit({ flags, session }: Call, typed: string): Promise<Answer> {
  const options = { key: flags.text('key'), limit: flags.limit };
  const operator = (await session.app()).get(Operator);
  const { limit, keys } = await inAnyCase(typed, (name) => operator.limit(name, options));
  const ofKey = options.key === undefined ? [] : [`--limit-key=${options.key}`];
  return {
    json: { limit, keys },
    lines: paragraphs(
      limitTable([limit]),
      facts({
        jobs: limit.jobs.join(', '),
        'the code says': limit.changed && numbersText(limit.declared),
        'paused since': limit.pausedAt,
      }),
      section(options.key === undefined ? 'Busiest keys' : 'Key', keyTable(keys)),
    ),
    hints:
      limit.waiting > 0
        ? [
            `To list what waits: ${session.suggest('jobs', '--status=waiting', `--under=${limit.name}`, ...ofKey)}`,
          ]
        : [],
  };
}

const USE_COLUMNS: Readonly<Record<string, (use: LimitUse) => Cell>> = {
  running: (use) => use.running,
  waiting: (use) => `${use.approximate ? '~' : ''}${use.waiting}`,
  'held until': (use) => use.heldUntil,
  'next free': (use) => use.nextFreeAt,
};

export function limitTable(listed: readonly LimitInfo[]): string[] {
  const each = (number: string | number | undefined, isKeyed: boolean): Cell =>
    number !== undefined && isKeyed ? `${number} per key` : number;
  return table(listed, {
    limit: (limit) => limit.name,
    state: (limit) => statesOf(limit).join(', '),
    concurrency: (limit) => each(limit.concurrency, limit.keyed.concurrency),
    rate: (limit) => each(rateText(limit.rateLimit), limit.keyed.rateLimit),
    ...USE_COLUMNS,
  });
}

function keyTable(keys: readonly LimitKeyInfo[]): string[] {
  return table(keys, {
    key: (one) => one.key || '(none)',
    ...USE_COLUMNS,
    'blocked by': (one) => one.heldBy,
  });
}

export const LIMIT_ACTIONS: Readonly<Record<string, Command>> = {
  'pause-limit': {
    summary: 'Let no job under a limit start',
    forms: [['NAME', 'on all nodes, until it is resumed; running jobs go on']],
    flags: ['yes'],
    maxWords: 1,
    run: (call) => onLimit(call, { kind: 'pause_limit' }, 'resume-limit'),
  },
  'resume-limit': {
    summary: 'End the pause of a limit, and all its holds',
    forms: [
      ['NAME', 'also the holds of single keys'],
      ['NAME --key KEY', 'only the hold of that key'],
    ],
    flags: ['key', 'yes'],
    maxWords: 1,
    run: (call) => onLimit(call, { kind: 'resume_limit', key: call.flags.text('key') }),
  },
  'hold-limit': {
    summary: 'Let no job under a limit start for a while',
    forms: [
      ['NAME DURATION', 'for example 30s; a longer hold stands'],
      ['NAME DURATION --key KEY', 'only the jobs of that key'],
    ],
    flags: ['key', 'yes'],
    // "1 hour 30 minutes" without quotes.
    maxWords: Infinity,
    run(call) {
      const duration = call.words.slice(1).join(' ') || call.misused('Name a limit, and say for how long.');
      return onLimit(call, { kind: 'hold_limit', duration, key: call.flags.text('key') }, 'resume-limit');
    },
  },
  'set-limit': {
    summary: 'Change the numbers of a limit on all nodes',
    forms: [['NAME [--concurrency N] [--rate RATE]', 'they beat the code until they are cleared']],
    flags: ['concurrency', 'rate', 'yes'],
    // "--rate 100 / 1m" without quotes.
    maxWords: Infinity,
    run(call) {
      const { flags, words, misused } = call;
      if (!flags.has('rate') && (words.length > 1 || !flags.has('concurrency')))
        misused('Name one limit, and give --concurrency, --rate or both.');
      const rate = flags.has('rate') ? [flags.text('rate'), ...words.slice(1)].join(' ') : undefined;
      return onLimit(
        call,
        { kind: 'set_limit', concurrency: flags.text('concurrency'), rate },
        'clear-limit',
      );
    },
  },
  'clear-limit': {
    summary: 'Undo set-limit',
    forms: [['NAME', 'the numbers of the code count again']],
    flags: ['yes'],
    maxWords: 1,
    run: (call) => onLimit(call, { kind: 'clear_limit' }),
  },
  'unblock-limit': {
    summary: 'Let a line go on that a failed job holds',
    forms: [
      ['NAME --key KEY', 'the failed job stays in the dead letter'],
      ['NAME', 'for a limit without keys'],
    ],
    flags: ['key', 'yes'],
    maxWords: 1,
    run: (call) => onLimit(call, { kind: 'unblock_limit', key: call.flags.text('key') }),
  },
};

/** @param undo - the command that takes it back. */
async function onLimit(call: Call, wish: LimitActionText, undo?: string): Promise<Answer> {
  const { exactWords, session, misused } = call;
  const typed = exactWords[0] || misused('Name a limit. The command "limits" lists them.');
  // A mistake is told before the database is asked.
  readAction({ ...wish, limit: typed });
  const app = await session.app(ACTING);
  return inAnyCase(typed, async (limit) => {
    const action = readAction({ ...wish, limit });
    const ofKey = wish.key === undefined ? [] : [`--key=${wish.key}`];
    const hints = undo ? [`To undo it: ${session.suggest(undo, ...ofKey, ...asWord(limit))}`] : [];
    if (action.kind === 'set_limit') {
      const { concurrency, keyed } = (await app.get(Operator).limit(limit, { limit: 1 })).limit;
      const { numbers } = action;
      if (concurrency === 1 && (numbers.concurrency ?? 1) > 1 && !call.flags.has('yes'))
        misused('Above 1 the jobs of this limit no longer run in order. Add --yes if that is meant.');
      if ((numbers.concurrency && keyed.concurrency) ?? (numbers.rateLimit && keyed.rateLimit))
        hints.unshift(`The limit counts per key: ${session.suggest('limits', ...asWord(limit))}`);
    }
    return { ...(await act(call, app, action)), hints };
  });
}

/** With the name as it was typed or, as with lanes, with the only one that differs from it only in case or in white space at its ends. */
async function inAnyCase<T>(typed: string, use: (name: string) => Promise<T>): Promise<T> {
  try {
    return await use(typed);
  } catch (error) {
    const known = error instanceof LimitNotFoundError ? error.known : [];
    const alike = onlyAlike(typed, known);
    if (alike === undefined) throw error;
    return use(alike);
  }
}
