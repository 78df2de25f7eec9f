/** How the turns of a job stand in its row, and in which line it waits. */
import { hash } from 'node:crypto';
import type { LimitOrder } from '../../../jobs/limits.js';
import type { JobTurns, Turn } from '../../../jobs/turns.js';
import type { NewJob } from '../../../store/new-job.js';

/** Index = the column `line_order`. */
export const LINE_ORDERS: readonly LimitOrder[] = ['none', 'kept', 'held'];

/** The columns of {@link turnFields} with their types. */
export const TURN_COLUMNS_TYPED = 'line uuid, line_order smallint, turns text[], rate_turns text[]';

/** No name of a limit has a tab. */
export const turnText = (limit: string, key: string): string => `${limit}\t${key}`;

export function splitTurn(text: string): { readonly limit: string; readonly key: string } {
  const tab = text.indexOf('\t');
  return { limit: text.slice(0, tab), key: text.slice(tab + 1) };
}

/** The line of all ordered jobs that have this turn as their first. */
export const orderedLine = (limit: string, key: string): string => idOf(turnText(limit, key));

/** The same in SQL, of a turn. */
export const orderedLineOf = (turn: string): string =>
  `left(encode(sha256(convert_to(${turn}, 'UTF8')), 'hex'), 32)::uuid`;

/**
 * The inside of a JSON object with the columns of a waiting job. Jobs without an order share a line only when nothing but their due
 * times tells them apart for an admission: so the first of a line speaks for all of it.
 */
export function turnFields(
  { name, version, lane, priority }: Pick<NewJob, 'name' | 'version' | 'lane' | 'priority'>,
  { turns, order }: JobTurns,
): string {
  const list = (keyOf: (turn: Turn) => string): string =>
    `[${turns.map((turn) => JSON.stringify(turnText(turn.limit, keyOf(turn)))).join()}]`;
  const keys = list(({ key }) => key);
  const rateKeys = turns.every(({ key, rateKey }) => key === rateKey)
    ? 'null'
    : list(({ rateKey }) => rateKey);
  const [first] = turns;
  const line =
    order !== 'none' && first
      ? orderedLine(first.limit, first.key)
      : idOf([name, version, lane, priority, keys, rateKeys].join('\0'));
  return `"line":"${line}","line_order":${LINE_ORDERS.indexOf(order)},"turns":${keys},"rate_turns":${rateKeys}`;
}

export function decodeTurns(turns: readonly string[], rateTurns: readonly string[] | null): Turn[] {
  return turns.map((text, index) => {
    const { limit, key } = splitTurn(text);
    return { limit, key, rateKey: rateTurns?.[index]?.slice(limit.length + 1) ?? key };
  });
}

/** 128 bits, which PostgreSQL reads as a uuid. */
function idOf(text: string): string {
  return hash('sha256', text).slice(0, 32);
}
