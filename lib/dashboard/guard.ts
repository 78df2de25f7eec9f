/** Who may read and who may act: the types of an app's guard, and the gate that asks it. Whatever is not a name is a refusal. */
import type { IncomingHttpHeaders } from 'node:http';
import { describeError } from '../errors/describe-error.js';
import { showValue } from '../errors/wording.js';
import { isPlainObject } from '../support/input/reader.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { type Call, namesThisMachine, Refusal } from './http.js';

/** What the requests of express and fastify have in common. */
export interface DashboardRequest {
  readonly headers: IncomingHttpHeaders;
}

/** What a guard is told. Name your framework's request as `Request` to read its session or user. */
export interface DashboardGuardContext<Request = DashboardRequest> {
  /** `act` is asked before each action and preview, and when the page loads, to learn whether to show buttons. */
  readonly access: 'read' | 'act';
  /** The request of express or fastify, after the app's middleware. On fastify, Nest middleware writes to `request.raw`. */
  readonly request: Request;
  /** What the request carries as Basic authentication. Nobody has checked it. */
  readonly basic: { readonly name: string; readonly password: string } | undefined;
}

/**
 * A name lets the person in, and is logged with what they do. `{ challenge: 'basic' }` makes the browser ask for a name and a
 * password. Everything else refuses.
 */
export type DashboardVerdict = string | { readonly challenge: 'basic' } | false | null | undefined;

/** A guard as a function. One that throws, or takes over 10 s, refuses. */
export type DashboardGuardFunction<Request = DashboardRequest> = (
  context: DashboardGuardContext<Request>,
) => DashboardVerdict | Promise<DashboardVerdict>;

/** A guard as a class, which can inject providers. */
export interface DashboardGuard<Request = DashboardRequest> {
  authorize(context: DashboardGuardContext<Request>): DashboardVerdict | Promise<DashboardVerdict>;
}

/** Says who sent a request, or throws a `Refusal`. */
export type Gate = (call: Call, access: DashboardGuardContext['access']) => string | Promise<string>;

const GUARD_LIMIT_MS = 10_000;
/** What a template string makes of the name of a user who is not there. */
const MISSING_NAME = /^\s*(?:(?:undefined|null)\b\s*)+$/;

export function gateOf(guard: DashboardGuardFunction): Gate {
  const logger = loggerOf('RatchetDashboard');
  const throttle = new Throttle({ clock: realTime, gapMs: 60_000 });
  const broken = (what: string, frames?: string): Refusal => {
    if (throttle.allows(what)) {
      logger.error(
        `the guard ${what}, so the request is refused; it must return the person's name, or false`,
        frames,
      );
    }
    return new Refusal(403, "The dashboard's guard failed. The app's log says why.");
  };
  const ask = async (context: DashboardGuardContext): Promise<unknown> => {
    try {
      return await guard(context);
    } catch (error) {
      // Nest's UnauthorizedException and ForbiddenException.
      if (isPlainObject(error) && (error['status'] === 401 || error['status'] === 403)) return false;
      // Without the message, which may quote the credentials.
      const { name, stack } = describeError(error);
      throw broken(`threw ${name}`, stack?.match(/^ +at .*/gm)?.join('\n'));
    }
  };

  return async ({ request }, access) => {
    const asked = ask({ access, request, basic: basicOf(request.headers) });
    const verdict = await inTime(realTime, GUARD_LIMIT_MS, asked, () =>
      broken(`took over ${GUARD_LIMIT_MS} ms`),
    );
    if (typeof verdict === 'string' && MISSING_NAME.test(verdict))
      throw broken(`returned the string ${showValue(verdict)}`);
    if (typeof verdict === 'string' && verdict.trim() !== '') return verdict.trim();
    if (isPlainObject(verdict) && verdict['challenge'] === 'basic') {
      throw new Refusal(401, 'Sign in to use this dashboard.', {
        'www-authenticate': 'Basic realm="Ratchet", charset="UTF-8"',
      });
    }
    if (verdict) throw broken(`returned ${verdict === true ? 'true' : `a nameless ${typeof verdict}`}`);
    throw new Refusal(403, `You may not ${access === 'read' ? 'see' : 'act in'} this dashboard.`);
  };
}

/** Whether a guard cannot see the request. */
export function takesNoArgument(
  guard: DashboardGuardFunction | { readonly authorize: DashboardGuardFunction },
): boolean {
  const authorize = typeof guard === 'function' ? guard : guard.authorize;
  // A wrapper with `...args` also has the length 0, so the source must show empty parentheses too.
  return authorize.length === 0 && /^[^(]*\(\s*\)/.test(authorize.toString());
}

/** Where there is no guard. A server whose NODE_ENV was forgotten must not be open to the world, directly or through its proxy. */
export const thisMachineOnly: Gate = ({ raw: { socket, headers } }) => {
  const isLoopback = /^(::1$|(::ffff:)?127\.)/.test(socket.remoteAddress ?? '');
  const isProxied = Object.keys(headers).some((name) =>
    /^(x-forwarded-|forwarded$|x-real-ip$|via$)/.test(name),
  );
  if (isLoopback && !isProxied && namesThisMachine(headers)) return 'developer';
  throw new Refusal(
    403,
    'Without a guard the dashboard answers on localhost only, and not through a proxy or the port of a container. ' +
      'Give RatchetDashboardModule a guard.',
  );
};

function basicOf({ authorization = '' }: IncomingHttpHeaders): DashboardGuardContext['basic'] {
  const text = Buffer.from(/^basic +(\S+)$/i.exec(authorization)?.[1] ?? '', 'base64').toString();
  const colon = text.indexOf(':');
  return colon < 0 ? undefined : { name: text.slice(0, colon), password: text.slice(colon + 1) };
}
