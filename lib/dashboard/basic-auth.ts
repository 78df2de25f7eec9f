/**
 * Provides `basicAuthGuard`, a dashboard guard for apps that have no login of their own. Passwords must never appear in
 * an error or a log line, and are compared in constant time.
 */
import { createHash, timingSafeEqual } from 'node:crypto';
import { OptionSection } from '../support/input/option-section.js';
import { isPlainObject } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import type { DashboardGuardFunction } from './guard.js';

/** Matches the strings that come from a bug, such as `"undefined"` from a template string or `"[object Promise]"` from a missing `await`. */
const MISSING_VALUE = /^(?:undefined|null|NaN|false|\[object \w+\]|""|'')$/i;
/**
 * Matches a variable that a shell, Compose, Kubernetes or a template has not expanded: `$NAME`, `$env:NAME`, `${NAME}`,
 * `$(NAME)`, `%NAME%` or `{{ name }}`. Docker's `--env-file` also keeps the quotes around such a value.
 */
const UNEXPANDED = /^(["']?)(?:\$(?:env:)?[a-z_]\w*|\$\{.+\}|\$\(.+\)|%[a-z_]\w*%|\{\{.+\}\})\1$/i;

/** The settings of one user of {@link basicAuthGuard}. */
export interface BasicAuthUser {
  /**
   * The user's password. You can pass an environment variable directly: if the value is `undefined` or the string
   * `"undefined"`, `basicAuthGuard` throws.
   */
  readonly password: string | undefined;
  /**
   * If true, the user can view the dashboard but cannot run actions.
   * @defaultValue `false`
   */
  readonly readOnly?: boolean | undefined;
  /**
   * If false, payloads, results, errors, logs and the other values of your app are hidden from the user.
   * @defaultValue `true`
   */
  readonly reveal?: boolean | undefined;
}

/**
 * Creates a dashboard guard that makes the browser ask for a user name and a password. The guard does not limit login
 * attempts, so use HTTPS and long random passwords.
 *
 * @throws `INVALID_OPTION` when there is no user, or a password is missing or is a placeholder such as `"undefined"`
 * or `"$OPS_PASSWORD"`.
 *
 * @example
 * basicAuthGuard({ ops: { password: process.env['OPS_PASSWORD'] } });
 */
export function basicAuthGuard(
  users: Readonly<Record<string, WithStrings<BasicAuthUser>>>,
): DashboardGuardFunction;
/**
 * This overload does not accept strings for numbers or booleans. It is declared last, so that `Parameters<>` gives the
 * exact option types.
 */
export function basicAuthGuard(users: Readonly<Record<string, BasicAuthUser>>): DashboardGuardFunction;
export function basicAuthGuard(
  users: Readonly<Record<string, WithStrings<BasicAuthUser>>>,
): DashboardGuardFunction {
  const known = OptionSection.of('basicAuthGuard', users, (all) => {
    if (all.keys().length === 0)
      all.refuse('users', 'must name at least one user, such as { ops: { password } }.');
    return new Map(all.keys().map((name) => [name, readUser(all, name)]));
  });
  return ({ basic, access, reveal }) => {
    const user = basic && known.get(basic.name);
    // Compare the password even if the name is unknown, so that the response time does not reveal which names exist.
    const fits = isSameSecret(basic?.password.trim() ?? '', user?.password ?? '');
    if (!user || !fits) return { challenge: 'basic' };
    if (reveal && !user.reveal) return false;
    return (access === 'read' || !user.readOnly) && basic.name;
  };
}

/** Validates the settings of one user. The messages must not show the value, because it may contain a password. */
function readUser(all: OptionSection, name: string): BasicAuthUser | undefined {
  if (!isPlainObject(all.peek(name)) || !/^[^:]+$/.test(name)) {
    all.refuse(
      name,
      'must be a user name without a colon, and its value must be an object { password, readOnly }.',
    );
    return undefined;
  }
  return all.section(name, (user) => {
    const given = user.peek('password');
    // Trim the password, because a secret that was read from a file often ends with a line break.
    const password = typeof given === 'string' ? given.trim() : '';
    if (password === '')
      user.refuse(
        'password',
        'is missing, empty or not a string. Check that its environment variable is set.',
      );
    if (MISSING_VALUE.test(password) || UNEXPANDED.test(password)) {
      user.refuse(
        'password',
        'is a placeholder for a missing value, such as "undefined", "$NAME" or "${NAME}", which anybody can guess. ' +
          'Check that its environment variable is set and expanded. If this is the real password, choose another.',
      );
    }
    return { password, readOnly: user.flag('readOnly', false), reveal: user.flag('reveal', true) };
  });
}

/** Compares two secrets in constant time, so that the response time does not reveal how much of a guess was right. */
export function isSameSecret(given: string, known: string): boolean {
  const digest = (text: string): Buffer => createHash('sha256').update(text).digest();
  return timingSafeEqual(digest(given), digest(known));
}
