/**
 * The client for the dashboard's JSON API, used by all views. Its types come from the server's routes. Polling runs
 * only while the browser tab is visible and live updates are on.
 */
import { useEffect, useState } from 'preact/hooks';
import type { Answers } from '../lib/dashboard/api.js';
import { instance, type Query, queryText } from './route.js';
import { Shared, useShared } from './shared.js';

/** The type that `T` has after it was sent as JSON: each `Date` becomes a string. */
export type Json<T> = T extends Date ? string : T extends object ? { [Key in keyof T]: Json<T[Key]> } : T;
export type Answer<Route extends keyof Answers> = Json<Answers[Route]>;

export class Fault extends Error {
  /** @param status - The HTTP status, or 0 if the dashboard's server could not be reached. */
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** The state of a polled request. After a failure, `data` still holds the last successful result. */
export interface RequestState<T> {
  readonly data?: T | undefined;
  readonly fault?: Fault;
}

export const isLive = new Shared(true);
export const isConnected = new Shared(true);
/** True if the last request of a poll has failed on the server or is overdue, as when the database is down. */
export const isStale = new Shared(false);
const stalePolls = new Set<() => void>();
const refreshCount = new Shared(0);

const REQUEST_TIMEOUT_MS = 30_000;
/** A request to a database that has stopped replying fails only after 20 s. */
const OVERDUE_MS = 8_000;
const RETRY_MS = 3_000;
const MAX_POLL_INTERVAL_MS = 30_000;
let skewMs = 0;

/** Returns the current time in milliseconds, according to the server's clock. */
export const now = (): number => Date.now() + skewMs;

/** Reloads the data of every component on the page. */
export function refresh(): void {
  refreshCount.set(refreshCount.value + 1);
}

export function get<Route extends keyof Answers>(route: Route, query: Query): Promise<Answer<Route>> {
  return call(route + queryText({ ...query, instance }), { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
}

export function post<T>(route: 'preview' | 'actions', body: unknown): Promise<T> {
  return call(route + queryText({ instance }), {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
}

/** Sends a request to the API and returns the parsed body. Rejects with a `Fault`. */
async function call<T>(path: string, init: RequestInit): Promise<T> {
  // Build the URL from `origin`, because fetch rejects a URL that contains a password.
  const url = `${location.origin}${location.pathname.replace(/\/+$/, '')}/api/${path}`;
  const response = await fetch(url, { ...init, redirect: 'manual' }).catch(() => undefined);
  const body = (await response?.json().catch(() => undefined)) as { error?: unknown } | undefined;
  const isReached = response !== undefined && (body !== undefined || response.status < 500);
  isConnected.set(isReached);
  if (!isReached) throw new Fault(0, 'The server is not responding.');
  if (!response.ok || !body) {
    const fromElsewhere = 'The response did not come from the dashboard. Reload the page to sign in again.';
    throw new Fault(response.status || 401, typeof body?.error === 'string' ? body.error : fromElsewhere);
  }
  // The Date header has only whole seconds, so a small difference between the clocks is ignored.
  const aheadMs = Date.parse(response.headers.get('date') ?? '') - Date.now();
  skewMs = Math.abs(aheadMs) > 3_000 ? aheadMs : 0;
  return body as T;
}

/**
 * Polls a GET route, and returns the latest result.
 * @param everyMs - The poll interval, or `false` to load only once. A slow route is polled less often.
 */
export function useAnswer<Route extends keyof Answers>(
  route: Route,
  query: Query = {},
  everyMs: number | false = 5_000,
): RequestState<Answer<Route>> {
  const path = route + queryText(query);
  const [state, setState] = useState<RequestState<Answer<Route>> & { path?: string }>({});
  const asked = useShared(refreshCount);

  useEffect(() => {
    let timer: number | undefined;
    let isGone = false;
    let isDue = false;
    let tookBeforeMs = 0;
    const pollIfVisible = (): void => {
      if (isDue && isLive.value && !document.hidden) void ask();
    };
    const setStale = (stale: boolean): void => {
      stalePolls[stale ? 'add' : 'delete'](pollIfVisible);
      // The route `session` also answers without the database.
      if (route !== 'session') isStale.set(stalePolls.size > 0);
    };
    const ask = async (): Promise<void> => {
      isDue = false;
      const beganMs = performance.now();
      timer = window.setTimeout(() => setStale(true), OVERDUE_MS);
      const answer: RequestState<Answer<Route>> = await get(route, query).then(
        (data) => ({ data }),
        (fault: unknown) => ({ fault: fault as Fault }),
      );
      if (isGone) return;
      clearTimeout(timer);
      setStale((answer.fault?.status ?? 0) >= 500);
      setState((last) => ({ path, data: last.path === path ? last.data : undefined, ...answer }));
      const tookMs = performance.now() - beganMs;
      const waitMs = waitAfter(answer.fault, everyMs, Math.min(tookMs, tookBeforeMs));
      tookBeforeMs = tookMs;
      if (waitMs === false) return;
      timer = window.setTimeout(() => {
        isDue = true;
        pollIfVisible();
      }, waitMs);
    };
    void ask();
    document.addEventListener('visibilitychange', pollIfVisible);
    return () => {
      isGone = true;
      // `isStale` stays until the next view has an answer, because a click does not bring the database back.
      stalePolls.delete(pollIfVisible);
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', pollIfVisible);
    };
  }, [path, everyMs, asked]);

  return state.path === path ? state : {};
}

/** After an error status below 429, the server would reject the same request again. */
export const isTemporary = ({ status }: Fault): boolean => status === 0 || status >= 429;

/** Returns the delay before the next poll, or `false` to stop. */
function waitAfter(fault: Fault | undefined, everyMs: number | false, tookMs: number): number | false {
  if (fault) return isTemporary(fault) && RETRY_MS;
  return everyMs && Math.max(everyMs, Math.min(tookMs * 100, MAX_POLL_INTERVAL_MS));
}
