/**
 * Handles every dashboard request, independent of the HTTP server: it checks the origin, the guard and the size limits,
 * and then calls the route. `InstanceRouter` has one handler for each instance. Every error must become an HTTP
 * reply.
 */
import { describeError, errorHeadline, errorMessage, errorText } from '../errors/describe-error.js';
import { isKeyUnavailable } from '../errors/encryption-error.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { type Action, readAction } from '../admin/operator/action.js';
import { ActionPermission } from './action-permission.js';
import { type Api, createApi, type Providers, type ReadAnswers } from './api.js';
import type { Gate } from './guard.js';
import { HiddenValues } from './hidden-values.js';
import { type Call, readJson, Refusal, refuseOtherOrigins, type Reply, reply } from './http.js';
import { pageReply } from './page.js';

const MAX_URL_LENGTH = 8_192;
const MAX_CONCURRENT_READS = 64;
const READ_TIMEOUT_MS = 20_000;

/** Maps the code of a `RatchetError` to an HTTP status. Any other code counts as a database problem and gives 503. */
const STATUSES = [
  [/^INVALID_/, 400],
  [/_NOT_FOUND$/, 404],
  [/^(JOB|FORK|BUSINESS_KEY|RECURRING|PREVIEW|PRIORITY|ENCRYPTION|TENANT)_/, 409],
] as const;

/** The only error with status 503 whose message is known to quote no data. Any other may quote a database error. */
const HARMLESS_CODE = 'BULK_INTERRUPTED';

export class DashboardHandler {
  readonly #failures = new FailureLog();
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
      const mayQuoteData =
        code !== undefined && (status === 503 || isKeyUnavailable(error)) && code !== HARMLESS_CODE;
      const isHidden =
        mayQuoteData &&
        !(await this.#hiddenValues(call)
          .maySeeAll()
          .catch(() => false));
      const shown = isHidden
        ? `${code}: The request failed. You are not allowed to see the error's message.`
        : message;
      return reply(status, 'application/json', JSON.stringify({ error: shown, code }), headers);
    }
  }

  /**
   * Serves the HTML page. The origin is not checked, so any site may link here. That is safe, because the page contains
   * no data and no URL triggers an action.
   */
  async #page(call: Call): Promise<Reply> {
    await this.#gate(call, { access: 'read' });
    if (!isRead(call) || !/^\/*(\?|$)/.test(call.url))
      throw new Refusal(404, 'The dashboard has no such page.');
    return pageReply(call.raw.headers);
  }

  async #read(call: Call, route: string, search: string): Promise<unknown> {
    const actor = await this.#gate(call, { access: 'read' });
    if (route === 'session') {
      const jobId = new URLSearchParams(search).get('id') ?? undefined;
      return { actor, ...(await this.#permission(call).summarize(jobId)) };
    }
    const read = this.#api.reads.get(route);
    if (!read)
      throw new Refusal(
        404,
        `This route does not exist. The GET routes are: session, ${[...this.#api.reads.keys()].join(', ')}.`,
      );
    return this.#bounded(async () => {
      const answer = (await read(new URLSearchParams(search))) as ReadAnswers[keyof ReadAnswers];
      return this.#hiddenValues(call).hideIn(route as keyof ReadAnswers, answer);
    });
  }

  /**
   * Runs an action or a preview. An action has no timeout and continues if the client disconnects, so that a bulk
   * action such as a redrive is not left half done.
   */
  async #act(call: Call, route: string): Promise<unknown> {
    const permission = this.#permission(call);
    const asked = await readRequestedAction(call, route).catch(async (error: unknown) => {
      // A stranger gets the guard's refusal, and learns nothing about the API.
      await permission.requireKnownUser();
      throw error;
    });
    const permit = await permission.require(asked);
    if (!permit)
      return {
        sentence: 'No job matches this filter.',
        matched: 0,
        ...(route === 'actions' ? { changed: 0 } : { seen: {} }),
      };
    const { action, actor } = permit;
    return route === 'preview'
      ? this.#bounded(async () => this.#hiddenValues(call).hideInPreview(await this.#api.preview(action)))
      : this.#api.act(action, actor);
  }

  #hiddenValues(call: Call): HiddenValues {
    return new HiddenValues(this.#gate, call, this.#api.lookups);
  }

  #permission(call: Call): ActionPermission {
    return new ActionPermission(this.#gate, call, this.#api.lookups, (read) => this.#bounded(read));
  }

  /**
   * Runs a read with a timeout, and caps the number of concurrent reads, so that polling pages do not pile up queries
   * while the database hangs. A read that timed out counts towards the cap until its query ends.
   */
  #bounded<T>(read: () => Promise<T>): Promise<T> {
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
      return new Refusal(STATUSES.find(([codes]) => codes.test(error.code))?.[1] ?? 503, errorMessage(error));
    }
    return this.#failures.refusalOf(error);
  }
}

/** Logs unexpected errors, whose messages no user may see. */
export class FailureLog {
  readonly #logger = loggerOf('RatchetDashboard');
  readonly #throttle = new Throttle({ clock: realTime, gapMs: 60_000 });

  refusalOf(error: unknown): Refusal {
    if (this.#throttle.allows(describeError(error).name)) {
      this.#logger.error(`A dashboard request failed: ${errorHeadline(error)}`, errorText(error));
    }
    return new Refusal(500, "The request failed. See the app's log for the cause.");
  }
}

async function readRequestedAction(call: Call, route: string): Promise<Action> {
  const takesPost = route === 'actions' || route === 'preview';
  if (!takesPost || call.raw.method !== 'POST') {
    throw new Refusal(
      405,
      'This method is not allowed. Use GET to read, or POST for the routes "preview" and "actions".',
      { allow: takesPost ? 'POST' : 'GET, HEAD' },
    );
  }
  return readAction(await readJson(call));
}

function isRead({ raw: { method } }: Call): boolean {
  return method === 'GET' || method === 'HEAD';
}
