/**
 * Handles every dashboard request, independent of the HTTP server: it checks the origin, the guard and the size limits,
 * and then calls the route. `RatchetDashboardModule` and `serveDashboard` use it. Every error must become an HTTP
 * reply.
 */
import { describeError, errorText } from '../errors/describe-error.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { redactedHeadline, redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { type Answers, type Api, createApi, type Providers } from './api.js';
import type { Gate } from './guard.js';
import { type Call, readJson, Refusal, refuseOtherOrigins, type Reply, reply } from './http.js';
import { pageReply } from './page.js';

const MAX_URL_LENGTH = 8_192;
const MAX_CONCURRENT_READS = 64;
const READ_TIMEOUT_MS = 20_000;

/** Maps the code of a `RatchetError` to an HTTP status. Any other code counts as a database problem and gives 503. */
const STATUSES = [
  [/^INVALID_/, 400],
  [/_NOT_FOUND$/, 404],
  [/^(JOB|BUSINESS_KEY|RECURRING|PRIORITY)_/, 409],
] as const;

export class DashboardHandler {
  readonly #throttle = new Throttle({ clock: realTime, gapMs: 60_000 });
  readonly #api: Api;
  readonly #gate: Gate;
  #reads = 0;

  constructor(providers: Providers, gate: Gate) {
    this.#api = createApi(providers);
    this.#gate = gate;
  }

  /** Returns the reply to a request. Never rejects: errors become replies. */
  async answer(call: Call): Promise<Reply> {
    const [, route, search = ''] = /^\/+api\/([^?]*?)\/?(\?.*)?$/.exec(call.url) ?? [];
    try {
      if (call.url.length > MAX_URL_LENGTH)
        throw new Refusal(414, `The URL is longer than ${MAX_URL_LENGTH} characters. Use a shorter filter.`);
      if (route === undefined) return await this.#page(call);
      refuseOtherOrigins(call.raw.headers);
      const answer = await (isRead(call) ? this.#read(call, route, search) : this.#act(call, route));
      return reply(200, 'application/json', JSON.stringify(answer));
    } catch (error) {
      const { status, message, headers } = this.#refusalOf(error);
      if (route === undefined) return reply(status, 'text/plain', message, headers);
      const code = error instanceof RatchetError ? error.code : undefined;
      return reply(status, 'application/json', JSON.stringify({ error: message, code }), headers);
    }
  }

  /**
   * Serves the HTML page. The origin is not checked, so any site may link here. That is safe, because the page contains
   * no data and no URL triggers an action.
   */
  async #page(call: Call): Promise<Reply> {
    await this.#gate(call, 'read');
    if (!isRead(call) || !/^\/*(\?|$)/.test(call.url))
      throw new Refusal(404, 'The dashboard has no such page.');
    return pageReply(call.raw.headers);
  }

  async #read(call: Call, route: string, search: string): Promise<unknown> {
    const actor = await this.#gate(call, 'read');
    if (route === 'session') return this.#session(call, actor);
    const read = this.#api.reads.get(route);
    if (!read)
      throw new Refusal(
        404,
        `This route does not exist. The GET routes are: session, ${[...this.#api.reads.keys()].join(', ')}.`,
      );
    return this.#bounded(() => read(new URLSearchParams(search)));
  }

  async #session(call: Call, actor: string): Promise<Answers['session']> {
    try {
      await this.#gate(call, 'act');
      return { actor, mayAct: true };
    } catch {
      return { actor, mayAct: false };
    }
  }

  /**
   * Runs an action or a preview. An action has no timeout and continues if the client disconnects, so that a bulk
   * action such as a redrive is not left half done.
   */
  async #act(call: Call, route: string): Promise<unknown> {
    const actor = await this.#gate(call, 'act');
    const takesPost = route === 'actions' || route === 'preview';
    if (!takesPost || call.raw.method !== 'POST') {
      throw new Refusal(
        405,
        'This method is not allowed. Use GET to read, or POST for the routes "preview" and "actions".',
        {
          allow: takesPost ? 'POST' : 'GET, HEAD',
        },
      );
    }
    const body = await readJson(call);
    return route === 'preview' ? this.#bounded(() => this.#api.preview(body)) : this.#api.act(body, actor);
  }

  /**
   * Runs a read with a timeout, and caps the number of concurrent reads, so that polling pages do not pile up queries
   * while the database hangs. A read that timed out counts towards the cap until its query ends.
   */
  #bounded(read: () => Promise<unknown>): Promise<unknown> {
    if (this.#reads >= MAX_CONCURRENT_READS) {
      throw new Refusal(
        503,
        `${MAX_CONCURRENT_READS} requests are already waiting for the database. Try again in a few seconds.`,
        {
          'retry-after': '3',
        },
      );
    }
    const answer = read().finally(() => (this.#reads -= 1));
    this.#reads += 1;
    return inTime(
      realTime,
      READ_TIMEOUT_MS,
      answer,
      () => new Refusal(504, `The database did not respond within ${READ_TIMEOUT_MS / 1_000} s.`),
    );
  }

  #refusalOf(error: unknown): Refusal {
    if (error instanceof Refusal) return error;
    if (error instanceof RatchetError) {
      return new Refusal(
        STATUSES.find(([codes]) => codes.test(error.code))?.[1] ?? 503,
        redactedMessage(error),
      );
    }
    if (this.#throttle.allows(describeError(error).name)) {
      loggerOf('RatchetDashboard').error(
        `A dashboard request failed: ${redactedHeadline(error)}`,
        errorText(error),
      );
    }
    return new Refusal(500, "The request failed. See the app's log for the cause.");
  }
}

function isRead({ raw: { method } }: Call): boolean {
  return method === 'GET' || method === 'HEAD';
}
