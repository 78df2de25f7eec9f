/** A ready guard, for apps that have no login of their own. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { OptionSection } from '../support/input/option-section.js';
import { isPlainObject } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { loggerOf } from '../support/logging/line-logger.js';
import type { DashboardGuardFunction } from './guard.js';

/** What a template string, a missing `await`, a shell or Kubernetes leaves where a value is missing. */
const PLACEHOLDER = /^(?:undefined|null|NaN|false|\[object \w+\]|\$\{\w+\}|\$\(\w+\)|""|'')$/i;
/** An unexpanded variable such as `$OPS_PASSWORD`, whose name shows that it is not a password. */
const PASSWORD_VARIABLE = /^\$[A-Z][A-Z0-9_]*_(?:PASSWORD|PASSWD|PASS|PWD)$/;
/** Any other name after a `$` may be a real password, which must keep working. */
const POSSIBLE_VARIABLE = /^\$[a-z_]\w*$/i;

/** One person of {@link basicAuthGuard}. */
export interface BasicAuthUser {
  /** `undefined` and the string `"undefined"` are refused at once, so an environment variable can be passed as it is. */
  readonly password: string | undefined;
  /** @defaultValue `false` */
  readonly readOnly?: boolean | undefined;
}

/**
 * A guard that makes the browser ask for a name and a password. Use it over HTTPS, with long random passwords: it does not limit tries.
 *
 * @throws InvalidOptionError when there is no user, or a password is missing or is a placeholder such as `"undefined"`.
 *
 * @example
 * basicAuthGuard({ ops: { password: process.env['OPS_PASSWORD'] } });
 */
export function basicAuthGuard(
  users: Readonly<Record<string, WithStrings<BasicAuthUser>>>,
): DashboardGuardFunction;
/** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
export function basicAuthGuard(users: Readonly<Record<string, BasicAuthUser>>): DashboardGuardFunction;
export function basicAuthGuard(
  users: Readonly<Record<string, WithStrings<BasicAuthUser>>>,
): DashboardGuardFunction {
  const known = OptionSection.of('basicAuthGuard', users, (all) => {
    if (all.keys().length === 0) all.refuse('users', 'name at least one: { ops: { password } }');
    return new Map(all.keys().map((name) => [name, readUser(all, name)]));
  });
  return ({ basic, access }) => {
    const user = basic && known.get(basic.name);
    // Also for an unknown name, which must take as long as a known one.
    const fits = isSameSecret(basic?.password.trim() ?? '', user?.password ?? '');
    if (!user || !fits) return { challenge: 'basic' };
    return (access === 'read' || !user.readOnly) && basic.name;
  };
}

/** No refusal shows the value. */
function readUser(all: OptionSection, name: string): BasicAuthUser | undefined {
  if (!isPlainObject(all.peek(name)) || !/^[^:]+$/.test(name)) {
    all.refuse(name, 'give a name without a colon, and for it { password, readOnly }');
    return undefined;
  }
  return all.section(name, (user) => {
    const given = user.peek('password');
    // A secret that was read from a file ends with a line break.
    const password = typeof given === 'string' ? given.trim() : '';
    if (password === '') user.refuse('password', 'it is missing or empty; is its environment variable set?');
    if (PLACEHOLDER.test(password) || PASSWORD_VARIABLE.test(password)) {
      user.refuse(
        'password',
        'it is a placeholder for a missing value, such as "undefined", "null" or "${NAME}", which anybody can guess; is its environment variable set?',
      );
    } else if (POSSIBLE_VARIABLE.test(password)) {
      loggerOf('RatchetDashboard').warn(
        `basicAuthGuard: the password of ${JSON.stringify(name)} looks like an environment variable that was not expanded, which is easy to guess. ` +
          'It is used as it is written. Check your configuration, or choose a password that does not start with "$".',
      );
    }
    return { password, readOnly: user.flag('readOnly', false) };
  });
}

/** Takes the same time wherever the two differ. */
export function isSameSecret(given: string, known: string): boolean {
  const digest = (text: string): Buffer => createHash('sha256').update(text).digest();
  return timingSafeEqual(digest(given), digest(known));
}
