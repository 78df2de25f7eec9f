/**
 * Combines the results of a group's members: adds up their counts, and merges their lists into one page. instances.ts
 * calls this. The pages of a list must contain each row once, even if a member was down for some of the pages.
 */
import { idOfCursor } from '../client/job-arguments.js';
import { showValue } from '../errors/wording.js';
import { DEFAULTS } from '../settings/defaults.js';
import { isPlainObject } from '../support/input/reader.js';
import type { CommandResult, Instance } from './command.js';
import type { InstanceConfig } from './config-file.js';
import { Failure } from './failure.js';

const DEFAULT_PAGE_SIZE = 50;

export interface InstanceResult extends CommandResult {
  readonly name: string;
  readonly failure?: Failure;
}

/** The cursor of each member. It is `null` after the member's last row, and absent before its first row. */
type Cursors = ReadonlyMap<string, string | null>;

/** Rejects an entry that was copied but not changed. Its jobs would count twice, and the real member not at all. */
export function checkMembersDiffer(configs: readonly InstanceConfig[]): void {
  const names = new Map<string, string>();
  for (const { name, group, options } of configs) {
    if (!group || typeof options?.connection !== 'string' || !options.connection) continue;
    const key = JSON.stringify([options.connection, options.schema ?? DEFAULTS.schema]);
    const twin = names.get(key);
    if (twin)
      throw new Failure('usage', `--config: "${twin}" and "${name}" must differ in connection or schema.`);
    names.set(key, name);
  }
}

export function readCursors(text: string | undefined, members: readonly Instance[]): Cursors {
  if (text === undefined) return new Map();
  try {
    const parsed: unknown = JSON.parse(Buffer.from(text, 'base64url').toString());
    const isValid = ([key, cursor]: [string, unknown]): boolean =>
      members.some(({ name }) => name === key) && (cursor === null || typeof cursor === 'string');
    if (isPlainObject(parsed) && Object.entries(parsed).every(isValid))
      return new Map(Object.entries(parsed)) as Cursors;
  } catch {
    // Text that is not JSON gets the same message as the cursor of another group.
  }
  throw new Failure('usage', `--cursor must come from a page of this group, but it is ${showValue(text)}.`);
}

/** Returns one page from the pages of the members, or `undefined` if the results are not lists. */
export function mergePages(
  results: readonly InstanceResult[],
  before: Cursors,
  limit = DEFAULT_PAGE_SIZE,
): CommandResult | undefined {
  const list = results.find(({ page }) => page)?.page?.list;
  if (!list) return undefined;
  const all = results.flatMap(
    ({ name, page }) => page?.rows.map((row) => ({ instance: name, ...row })) ?? [],
  );
  if (list.isNewestFirst) all.sort((a, b) => (a.id < b.id ? 1 : -1));
  // A member's page can end early, with more matches to come. Older jobs of other members must wait for those.
  const stops = results.flatMap(({ page }) => (list.isNewestFirst ? (idOfCursor(page?.cursor) ?? []) : []));
  const rows = all.filter(({ id }) => stops.every((stop) => id >= stop)).slice(0, limit);
  const cursors = new Map(before);
  for (const { name, page } of results) {
    const last = rows.findLast(({ instance }) => instance === name);
    if (page && last?.id === page.rows.at(-1)?.id) cursors.set(name, page.cursor ?? null);
    else if (last) cursors.set(name, list.cursorAfter(last.id));
  }
  // A member that is down keeps its cursor, but causes no further page. Otherwise a script would page for ever.
  const hasMore = results.some(({ name, page }) => page && cursors.get(name) !== null);
  const cursor = Buffer.from(JSON.stringify(Object.fromEntries(cursors))).toString('base64url');
  const partial = results.some(({ page }) => page?.partial);
  const shown = list.show({ rows, cursor: hasMore ? cursor : undefined, partial });
  // The text of an empty list says that nothing was found, which is unknown without all members.
  return rows.length === 0 && results.some(({ failure }) => failure) ? { ...shown, lines: [] } : shown;
}

/** Returns the sums of the members' counts, or `undefined` if the results have no counts. */
export function addCounts(results: readonly InstanceResult[]): CommandResult | undefined {
  const total: Record<string, number> = {};
  for (const [name, count] of results.flatMap(({ counts = {} }) => Object.entries(counts)))
    if (count !== undefined) total[name] = (total[name] ?? 0) + count;
  const estimated = results.some(({ isEstimated }) => isEstimated);
  const sums = Object.entries(total).map(([name, count]) => `${estimated ? '~' : ''}${count} ${name}`);
  if (sums.length === 0) return undefined;
  const missing = results.flatMap(({ name, counts }) => (counts ? [] : showValue(name))).join(', ');
  return {
    json: { total: { ...total, estimated } },
    lines: [`In total${missing && ` (without ${missing})`}: ${sums.join(', ')}.`],
  };
}
