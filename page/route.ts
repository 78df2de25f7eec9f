/**
 * The page's router. The current view and its filters are stored in the URL fragment, so that bookmarks, shared links
 * and the back button work.
 */
import { listItem } from '../lib/support/input/list-text.js';
import { withOffsets } from './local-time.js';
import { Shared } from './shared.js';

export type Query = Readonly<Record<string, string | undefined>>;

export interface ViewProps {
  readonly query: Query;
}

export const route = new Shared(readRoute());
addEventListener('hashchange', () => route.set(readRoute()));

function readRoute(): { view: string; query: Query } {
  const [, view = '', search] = /^#\/?([^?]*)(.*)/.exec(location.hash) ?? [];
  return { view, query: withOffsets(filled(Object.fromEntries(new URLSearchParams(search)))) };
}

/** Returns the query without the keys whose value is missing or blank. A tenant, a key or a step can consist of spaces. */
export function filled(query: Query): Record<string, string> {
  return Object.fromEntries(
    Object.entries(query).filter(
      (entry): entry is [string, string] =>
        !!(['tenant', 'key', 'heldAt'].includes(entry[0]) ? entry[1] : entry[1]?.trim()),
    ),
  );
}

export function queryText(query: Query): string {
  const text = new URLSearchParams(filled(query)).toString();
  return text && `?${text}`;
}

export function linkTo(view: string, query: Query = {}): string {
  return `#/${view}${queryText(query)}`;
}

/** Escapes a name for use as a single filter value, because commas in a filter separate alternatives. */
export function literal(name: string): string {
  return listItem(name);
}

/**
 * The instance that this page shows, if the URL names one. Choosing another instance loads the page again, so no data
 * or open confirmation of one instance can ever be sent to another.
 */
export const instance = new URLSearchParams(location.search).get('instance') ?? undefined;

export function linkToInstance(name: string, view: string, query?: Query): string {
  return queryText({ instance: name }) + linkTo(view, query);
}
