/**
 * The commands for limits, which execute.ts registers. `limits` shows the limits of the cluster and their keys. Each
 * command that ends in `-limit` changes one limit through the `Operator`.
 */
import { isRatchetError } from '../../errors/catalogue.js';
import { readAction } from '../../admin/operator/action.js';
import type { LimitActionText } from '../../admin/operator/limit-action.js';
import {
  breakerText,
  limitRateText,
  numbersText,
  scopeText,
  statesOf,
} from '../../admin/operator/limit-words.js';
import { Operator } from '../../admin/operator/operator.js';
import { asPositional } from '../../store/findings/fixes.js';
import type { LimitInfo, LimitKeyInfo, LimitUse } from '../../store/limits/limit-store.js';
import type { CommandResult, CommandContext, Command } from '../command.js';
import { refusePadded } from '../padded-values.js';
import { SYNTAX } from '../syntax.js';
import { type Cell, facts, findLooseMatch, paragraphs, section, table } from '../text.js';
import { act, ACTION_APP_OPTIONS } from './actions.js';

export const limits: Command = {
  usesDefaultInstance: true,
  run: (call) => (call.exactWords[0] === undefined ? listLimits(call) : showLimit(call, call.exactWords[0])),
};

async function listLimits({
  flags,
  session,
  throwUsageError: misused,
}: CommandContext): Promise<CommandResult> {
  if (flags.has('key') || flags.has('tenant') || flags.has('limit'))
    misused('Specify the name of the limit whose keys you want to see.');
  const all = await (await session.app()).get(Operator).limits();
  return {
    json: { limits: all },
    lines: all.length > 0 ? limitTable(all) : ['No worker has declared a limit.'],
  };
}

async function showLimit({ flags, session }: CommandContext, typed: string): Promise<CommandResult> {
  const options = { ...targetOf(flags), limit: flags.limit };
  const operator = (await session.app()).get(Operator);
  const { limit, keys } = await withLimitName(typed, (name) => operator.limit(name, options));
  const keyFlags = asFlags({ tenant: options.tenant, 'limit-key': options.key });
  return {
    json: { limit, keys },
    isEmpty: !keys.some(isInUse),
    lines: paragraphs(
      limitTable([limit]),
      facts({
        jobs: limit.jobs.join(', '),
        'declared in code': limit.changed && numbersText(limit.declared),
        'keys with own values': limit.changedKeys,
        'paused since': limit.pausedAt,
        breaker: limit.breaker && breakerText(limit.breaker),
        'breaker open since': limit.breaker?.openedAt,
      }),
      section((options.key ?? options.tenant) === undefined ? 'Busiest keys' : 'Key', keyTable(keys)),
    ),
    hints:
      limit.waiting > 0
        ? [
            'To list the waiting jobs, run: ' +
              session.suggest('jobs', '--status=waiting', `--under=${limit.name}`, ...keyFlags),
          ]
        : [],
  };
}

const isInUse = ({
  running,
  waiting,
  heldUntil,
  heldBy,
  changed,
  breaker,
  usedCost = 0,
}: LimitKeyInfo): boolean =>
  running + waiting + usedCost > 0 || (heldUntil ?? heldBy ?? changed ?? breaker) !== undefined;

const targetOf = (flags: CommandContext['flags']) => ({
  key: flags.text('key'),
  tenant: flags.text('tenant'),
});

const asFlags = (values: Record<string, string | undefined>): string[] =>
  Object.entries(values).flatMap(([flag, value]) => (value === undefined ? [] : `--${flag}=${value}`));

const USE_COLUMNS: Readonly<Record<string, (use: LimitUse) => Cell>> = {
  running: (use) => use.running,
  waiting: (use) => `${use.approximate ? '~' : ''}${use.waiting}`,
  'held until': (use) => use.heldUntil,
  'earliest start': (use) => use.nextFreeAt,
};

const costColumn = (rows: readonly LimitUse[]): Record<string, (use: LimitUse) => Cell> =>
  rows.some(({ usedCost }) => usedCost !== undefined) ? { 'used cost': (use) => use.usedCost } : {};

export function limitTable(listed: readonly LimitInfo[]): string[] {
  const each = (number: string | number | undefined, scope: string): Cell =>
    number !== undefined && scope ? `${number} ${scope}` : number;
  return table(listed, {
    limit: (limit) => limit.name,
    state: (limit) => statesOf(limit).join(', '),
    concurrency: (limit) => each(limit.concurrency, scopeText(limit.keyed.concurrency, limit.perTenant)),
    rate: (limit) => each(limitRateText(limit), scopeText(limit.keyed.rateLimit, limit.perTenant)),
    ...costColumn(listed),
    ...USE_COLUMNS,
  });
}

function keyTable(keys: readonly LimitKeyInfo[]): string[] {
  return table(keys, {
    ...(keys.some(({ tenant }) => tenant) && { tenant: ({ tenant }: LimitKeyInfo) => tenant }),
    key: (keyInfo) => keyInfo.key || '(none)',
    ...costColumn(keys),
    ...USE_COLUMNS,
    'blocked by': (keyInfo) => keyInfo.heldBy,
    ...(keys.some(({ changed }) => changed) && {
      'own values': ({ changed }: LimitKeyInfo) => changed && numbersText(changed),
    }),
    ...(keys.some(({ breaker }) => breaker) && { breaker: ({ breaker }: LimitKeyInfo) => breaker?.state }),
  });
}

export const LIMIT_ACTIONS = {
  'pause-limit': {
    run: (call) =>
      call.flags.has('tenant')
        ? call.throwUsageError('A pause stops all tenants. Use: hold-limit NAME DURATION --tenant ID')
        : actOnLimit(call, { kind: 'pause_limit' }, 'resume-limit'),
  },
  'resume-limit': {
    run: (call) => actOnLimit(call, { kind: 'resume_limit', ...targetOf(call.flags) }),
  },
  'hold-limit': {
    run(call) {
      const duration =
        call.words.slice(1).join(' ') || call.throwUsageError(SYNTAX['hold-limit'].missingWord);
      return actOnLimit(call, { kind: 'hold_limit', duration, ...targetOf(call.flags) }, 'resume-limit');
    },
  },
  'set-limit': {
    run(call) {
      const { flags, words, throwUsageError: misused } = call;
      if (!flags.has('rate') && (words.length > 1 || !flags.has('concurrency')))
        misused(SYNTAX['set-limit'].missingWord);
      const rate = flags.has('rate') ? [flags.text('rate'), ...words.slice(1)].join(' ') : undefined;
      return actOnLimit(
        call,
        { kind: 'set_limit', concurrency: flags.text('concurrency'), rate, ...targetOf(flags) },
        'clear-limit',
      );
    },
  },
  'clear-limit': {
    run: (call) => actOnLimit(call, { kind: 'clear_limit', ...targetOf(call.flags) }),
  },
  'unblock-limit': {
    run: (call) => actOnLimit(call, { kind: 'unblock_limit', ...targetOf(call.flags) }),
  },
} satisfies Record<string, Command>;

/** @param undo - The name of the command that reverses this action. It is suggested in a hint. */
async function actOnLimit(
  call: CommandContext,
  request: LimitActionText,
  undo?: string,
): Promise<CommandResult> {
  const { exactWords, session, throwUsageError: misused } = call;
  const [typed = ''] = exactWords;
  // Validate the action first, so that a usage error is reported without connecting to the database.
  readAction({ ...request, limit: typed });
  const app = await session.app(ACTION_APP_OPTIONS);
  return withLimitName(typed, async (limit) => {
    const action = readAction({ ...request, limit });
    const { key, tenant } = request;
    const read = () => app.get(Operator).limit(limit, { key, tenant, limit: 1 });
    await refusePadded(call, [key, tenant], async () => (await read()).keys.some(isInUse));
    const keyFlags = asFlags({ tenant, key });
    const hints = undo
      ? [`To undo this, run: ${session.suggestFor(call.group, undo, ...keyFlags, ...asPositional(limit))}`]
      : [];
    if (action.kind === 'set_limit') {
      const { numbers } = action;
      const isWhole = (key ?? tenant) === undefined;
      const { limit: info, keys } = await read();
      const { keyed } = info;
      const concurrency = (isWhole ? undefined : keys[0]?.changed?.concurrency) ?? info.concurrency;
      if (concurrency === 1 && (numbers.concurrency ?? 1) > 1 && !call.flags.has('yes'))
        misused(
          'With a concurrency above 1, the jobs of this limit will no longer run in order. ' +
            'Add --yes to confirm the change.',
        );
      if (isWhole && ((numbers.concurrency && keyed.concurrency) ?? (numbers.rateLimit && keyed.rateLimit)))
        hints.unshift(
          'This limit applies to each key separately. ' +
            `To see its keys, run: ${session.suggest('limits', ...asPositional(limit))}`,
        );
    }
    return { ...(await act(call, app, action)), hints, isEmpty: false };
  });
}

/**
 * Calls `use` with the limit name that the user typed. If no limit has that name, but exactly one matches when letter
 * case and surrounding white space are ignored, calls `use` again with the matching name.
 */
async function withLimitName<T>(typed: string, use: (name: string) => Promise<T>): Promise<T> {
  try {
    return await use(typed);
  } catch (error) {
    const known = isRatchetError(error, 'LIMIT_NOT_FOUND') ? error.known : [];
    const alike = findLooseMatch(typed, known);
    if (alike === undefined) throw error;
    return use(alike);
  }
}
