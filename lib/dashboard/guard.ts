/**
 * Decides who may view the dashboard and who may run actions. This file has the public types of an app's guard, and
 * wraps that guard in a `Gate` function, which `DashboardHandler` calls for each request. A request is allowed only if
 * the guard returns a user name.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { describeError } from '../errors/describe-error.js';
import { showValue } from '../errors/wording.js';
import { isPlainObject } from '../support/input/reader.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { type Call, Refusal } from './http.js';

/** The part of a request that Express and Fastify have in common. */
export interface DashboardRequest {
  readonly headers: IncomingHttpHeaders;
}

/** An action that a user wants to run or to preview. */
export interface DashboardAction {
  /**
   * What the action does. `abandon` is allowed only if the guard also allows `cancel`. `move` is allowed only if the
   * guard also allows `pause`, `resume` and `run_now`, and allows all four for the job in its new lane too.
   */
  readonly kind:
    | 'cancel'
    | 'abandon'
    | 'redrive'
    | 'pause'
    | 'resume'
    | 'run_now'
    | 'move'
    | 'discard'
    | 'fork'
    | 'pause_schedule'
    | 'resume_schedule'
    | 'run_schedule'
    | 'delete_schedule'
    | 'pause_lane'
    | 'resume_lane'
    | 'drain_lane'
    | 'pause_limit'
    | 'resume_limit'
    | 'hold_limit'
    | 'set_limit'
    | 'clear_limit'
    | 'unblock_limit'
    | 'drain_node'
    | 'undrain_node'
    | 'drain_bucket'
    | 'signal';
  /** The name of the lane, limit or signal, or the id of the schedule, node or bucket. Undefined for actions on jobs. */
  readonly target: string | undefined;
  /**
   * The key of the signal or limit, as a string. Undefined if the action names no key, as for a signal without a key or
   * an action on a whole limit.
   */
  readonly key?: string | undefined;
  /** True if the action applies to a filter or to a list of ids. */
  readonly bulk: boolean;
}

/** The job that a guard is asked about, as the store has it. */
export interface DashboardJob {
  /** Undefined for the job that a schedule creates. */
  readonly id: string | undefined;
  readonly name: string;
  readonly lane: string;
  readonly tags: readonly string[];
  readonly tenant?: string | undefined;
}

/**
 * The argument of a dashboard guard. To read the session or the user, pass your framework's request type as `Request`.
 */
export interface DashboardGuardContext<Request = DashboardRequest> {
  /**
   * The access that the request needs. The guard is called with `act` before each action and each preview, and also
   * when the page loads, to decide whether to show the action buttons.
   */
  readonly access: 'read' | 'act';
  /** The instance that the request reads or changes. Undefined in an app with one unnamed instance. */
  readonly instance?: string | undefined;
  /** The action that is asked for. Ratchet sets this field whenever `access` is `act`. */
  readonly action?: DashboardAction | undefined;
  /**
   * True if the guard is asked whether the user may see payloads, results, errors, logs and other values of your app.
   * `access` is then `read`. If the guard refuses, the request succeeds with those values hidden.
   *
   * The error or query that a finding quotes, and the message of a database error, can come from any job. A user sees
   * such a text only if the guard allows `reveal` for all jobs, and also without a `job`.
   */
  readonly reveal?: boolean | undefined;
  /**
   * The job that the action would change, or whose values would be shown. Undefined for an action on a lane, a limit, a
   * node, a bucket or a signal.
   *
   * The guard is first called with a blank job. If the guard reads none of its fields, the answer applies to all jobs.
   * Otherwise Ratchet ignores that answer, and calls the guard for the real jobs. So check the login and the role first,
   * and read `job` only when you need it.
   *
   * - If the guard reads `job`, a filter can match at most 10 000 jobs, unless the filter has names and the guard reads
   *   only `job.name`.
   * - A failure job (`<name>#failed`) also needs the permission for the failed job, because it has a copy of that job's
   *   payload and error.
   */
  readonly job?: DashboardJob | undefined;
  /**
   * The Express or Fastify request, after the app's middleware has run. On Fastify, Nest middleware writes to
   * `request.raw`.
   */
  readonly request: Request;
  /** The Basic authentication credentials of the request, if any. They are not verified: your guard must check them. */
  readonly basic: { readonly name: string; readonly password: string } | undefined;
}

/**
 * The result of a dashboard guard. A user name allows the request, and is logged with the user's actions.
 * `{ challenge: 'basic' }` makes the browser ask for a user name and a password. Any other value rejects the request.
 *
 * To reject a request with the status 403, return `false` or nothing, or throw Nest's 401 or 403 exception. Ratchet also
 * logs an error if the guard returns `true`, `"undefined"` or `"null"`, or throws any other error.
 */
export type DashboardVerdict = string | { readonly challenge: 'basic' } | false | null | undefined;

/** A dashboard guard written as a function. If the function throws or takes more than 10 s, the request is rejected. */
export type DashboardGuardFunction<Request = DashboardRequest> = (
  context: DashboardGuardContext<Request>,
) => DashboardVerdict | Promise<DashboardVerdict>;

/** A dashboard guard written as a class, which can inject providers. */
export interface DashboardGuard<Request = DashboardRequest> {
  /** Returns the user's name to allow the request, or `false` to reject it. */
  authorize(context: DashboardGuardContext<Request>): DashboardVerdict | Promise<DashboardVerdict>;
}

export type Question = Pick<DashboardGuardContext, 'access' | 'instance' | 'action' | 'reveal' | 'job'>;

/**
 * Returns the name of the user who sent a request. Throws a `Refusal` if the guard refuses.
 * @param isIgnored - Returns true if the caller will not use the answer. A failure of the guard is then not logged.
 */
export type Gate = (call: Call, question: Question, isIgnored?: () => boolean) => string | Promise<string>;

/** Rejects a request because the guard is broken, and not because the guard has refused. */
export class GuardFailure extends Refusal {
  constructor() {
    super(403, "The dashboard's guard failed. See the app's log for the cause.");
  }
}

const GUARD_TIMEOUT_MS = 10_000;
/** Matches a user name that was built from missing fields, such as `"undefined undefined"`. */
const MISSING_NAME = /^\s*(?:(?:undefined|null)\b\s*)+$/;

export function createGate(guard: DashboardGuardFunction): Gate {
  const logger = loggerOf('RatchetDashboard');
  const throttle = new Throttle({ clock: realTime, gapMs: 60_000 });

  return async ({ request }, question, isIgnored) => {
    const guardFailure = (what: string, frames?: string): Refusal => {
      if (!isIgnored?.() && throttle.allows(what)) {
        logger.error(
          `The dashboard guard ${what}, so the request was rejected. The guard must return the user's name or false.`,
          frames,
        );
      }
      return new GuardFailure();
    };
    const ask = async (context: DashboardGuardContext): Promise<unknown> => {
      try {
        return await guard(context);
      } catch (error) {
        // Nest's UnauthorizedException and ForbiddenException are normal rejections, so they are not logged.
        if (isPlainObject(error) && (error['status'] === 401 || error['status'] === 403)) return false;
        // Leave out the error's message, because it may contain the credentials.
        const { name, stack } = describeError(error);
        throw guardFailure(`threw ${name}`, stack?.match(/^ +at .*/gm)?.join('\n'));
      }
    };

    const asked = ask({ ...question, request, basic: basicOf(request.headers) });
    const verdict = await inTime(realTime, GUARD_TIMEOUT_MS, asked, () =>
      guardFailure(`took more than ${GUARD_TIMEOUT_MS} ms`),
    );
    if (typeof verdict === 'string' && MISSING_NAME.test(verdict))
      throw guardFailure(`returned the string ${showValue(verdict)}`);
    if (typeof verdict === 'string' && verdict.trim() !== '') return verdict.trim();
    if (isPlainObject(verdict) && verdict['challenge'] === 'basic') {
      throw new Refusal(401, 'Sign in to use this dashboard.', {
        'www-authenticate': 'Basic realm="Ratchet", charset="UTF-8"',
      });
    }
    if (verdict)
      throw guardFailure(
        `returned ${verdict === true ? 'true' : `a value of type ${typeof verdict} that is not a name`}`,
      );
    throw new Refusal(
      403,
      `You are not allowed to ${question.access === 'read' ? 'view' : 'run actions in'} this dashboard.`,
    );
  };
}

/** Returns true if the guard declares no parameter, which means that it cannot see the request. */
export function takesNoArgument(
  guard: DashboardGuardFunction | { readonly authorize: DashboardGuardFunction },
): boolean {
  const authorize = typeof guard === 'function' ? guard : guard.authorize;
  // A function with `...args` also has length 0, so check that its source code has empty parentheses too.
  return authorize.length === 0 && /^[^(]*\(\s*\)/.test(authorize.toString());
}

/** Calls `warn` if the guard allows its first action without regard to who is asking. The guard's answers are unchanged. */
export function withSenderCheck(
  guard: DashboardGuardFunction,
  source: string,
  warn: () => void,
): DashboardGuardFunction {
  let isChecked = false;
  return async (context) => {
    if (isChecked || context.access !== 'act') return await guard(context);
    const read = new Set<PropertyKey>();
    const get = (_: unknown, key: PropertyKey): unknown => (read.add(key), Reflect.get(context, key));
    const verdict = await guard(new Proxy<DashboardGuardContext>(context, { get }));
    if ((isChecked as boolean) || !verdict || typeof verdict !== 'string') return verdict;
    isChecked = true;
    if (read.has('request') || read.has('basic')) return verdict;
    // The guard may know the user from an `AsyncLocalStorage`, so only a name that is fixed in its code counts.
    if (source.split(/['"`]/).includes(verdict)) warn();
    return verdict;
  };
}

function basicOf({ authorization = '' }: IncomingHttpHeaders): DashboardGuardContext['basic'] {
  const text = Buffer.from(/^basic +(\S+)$/i.exec(authorization)?.[1] ?? '', 'base64').toString();
  const colon = text.indexOf(':');
  return colon < 0 ? undefined : { name: text.slice(0, colon), password: text.slice(colon + 1) };
}
