/** The page's side of the JSON API: typed by the server's own routes, and polled only while somebody looks. */
import { useEffect, useState } from 'preact/hooks';
import type { Answers } from '../lib/dashboard/api.js';
import { type Query, queryText } from './route.js';
import { Shared, useShared } from './shared.js';

/** What JSON leaves of a type. */
export type Json<T> = T extends Date ? string : T extends object ? { [Key in keyof T]: Json<T[Key]> } : T;
export type Answer<Route extends keyof Answers> = Json<Answers[Route]>;

export class Fault extends Error {
  /** @param status - 0 when the dashboard itself did not answer. */
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** After a fault, `data` is still the last good answer. */
export interface Asked<T> {
  readonly data?: T | undefined;
  readonly fault?: Fault;
}

export const isLive = new Shared(true);
export const isConnected = new Shared(true);
const round = new Shared(0);

const PATIENCE_MS = 30_000;
const RETRY_MS = 3_000;
const SLOWEST_POLL_MS = 30_000;
let skewMs = 0;

/** By the server's clock. */
export const now = (): number => Date.now() + skewMs;

/** Makes everything on the page ask again. */
export function refresh(): void {
  round.set(round.value + 1);
}

export function get<Route extends keyof Answers>(route: Route, query: Query): Promise<Answer<Route>> {
  return call(route + queryText(query), { signal: AbortSignal.timeout(PATIENCE_MS) });
}

export function post<T>(route: 'preview' | 'actions', body: unknown): Promise<T> {
  return call(route, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
}

/** Rejects with a {@link Fault}. */
async function call<T>(path: string, init: RequestInit): Promise<T> {
  // From `origin`, because fetch refuses an address with a password in it.
  const url = `${location.origin}${location.pathname.replace(/\/+$/, '')}/api/${path}`;
  const response = await fetch(url, { ...init, redirect: 'manual' }).catch(() => undefined);
  const body = (await response?.json().catch(() => undefined)) as { error?: unknown } | undefined;
  const isReached = response !== undefined && (body !== undefined || response.status < 500);
  isConnected.set(isReached);
  if (!isReached) throw new Fault(0, 'The server does not answer.');
  if (!response.ok || !body) {
    const fromElsewhere = 'Something other than the dashboard answered. Reload the page to sign in again.';
    throw new Fault(response.status || 401, typeof body?.error === 'string' ? body.error : fromElsewhere);
  }
  // The header has whole seconds.
  const aheadMs = Date.parse(response.headers.get('date') ?? '') - Date.now();
  skewMs = Math.abs(aheadMs) > 3_000 ? aheadMs : 0;
  return body as T;
}

/** @param everyMs - `false` asks once. A slow answer is asked for less often. */
export function useAnswer<Route extends keyof Answers>(
  route: Route,
  query: Query = {},
  everyMs: number | false = 5_000,
): Asked<Answer<Route>> {
  const path = route + queryText(query);
  const [state, setState] = useState<Asked<Answer<Route>> & { path?: string }>({});
  const asked = useShared(round);

  useEffect(() => {
    let timer: number | undefined;
    let isGone = false;
    let isDue = false;
    let tookBeforeMs = 0;
    const askIfWatched = (): void => {
      if (isDue && isLive.value && !document.hidden) void ask();
    };
    const ask = async (): Promise<void> => {
      isDue = false;
      const beganMs = performance.now();
      const answer: Asked<Answer<Route>> = await get(route, query).then(
        (data) => ({ data }),
        (fault: unknown) => ({ fault: fault as Fault }),
      );
      if (isGone) return;
      setState((last) => ({ path, data: last.path === path ? last.data : undefined, ...answer }));
      const tookMs = performance.now() - beganMs;
      const waitMs = waitAfter(answer.fault, everyMs, Math.min(tookMs, tookBeforeMs));
      tookBeforeMs = tookMs;
      if (waitMs === false) return;
      timer = window.setTimeout(() => {
        isDue = true;
        askIfWatched();
      }, waitMs);
    };
    void ask();
    document.addEventListener('visibilitychange', askIfWatched);
    return () => {
      isGone = true;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', askIfWatched);
    };
  }, [path, everyMs, asked]);

  return state.path === path ? state : {};
}

/** A request that was refused would be refused again. */
function waitAfter(fault: Fault | undefined, everyMs: number | false, tookMs: number): number | false {
  if (fault) return (fault.status === 0 || fault.status >= 429) && RETRY_MS;
  return everyMs && Math.max(everyMs, Math.min(tookMs * 100, SLOWEST_POLL_MS));
}
