/**
 * Decides whether a job, signal or schedule belongs to an instance of Ratchet. Discovery uses this to give each instance
 * its handlers, and the client uses it to reject a call on the wrong instance. Whatever names no instance belongs to the
 * default instance only, so that nothing runs once for each database by accident.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { listOf, nearest, showValue } from '../../errors/wording.js';
import { accept } from '../../support/input/reader.js';

/** The name of the instance that `forRoot` creates without the option `name`. */
export const DEFAULT_INSTANCE = 'default';

/** Validates the name of an instance or a group. Such names appear in URLs, labels of metrics and broker channels. */
export const readInstanceName = accept.when(
  (value): value is string => typeof value === 'string' && /^[A-Za-z0-9][\w-]{0,47}$/.test(value),
  'a name of 1 to 48 characters (A-Z, a-z, 0-9, _ and -) that starts with a letter or a digit',
);

/** The options `name` and `group` of one `forRoot`. */
export interface InstanceIdentity {
  readonly name: string;
  readonly group: string | undefined;
}

/** Returns the field that events, snapshots and definitions have for a named instance, and nothing for the default. */
export function instanceField(name: string | undefined): { readonly instance?: string } {
  return name === undefined || name === DEFAULT_INSTANCE ? {} : { instance: name };
}

const UNNAMED: InstanceIdentity = { name: DEFAULT_INSTANCE, group: undefined };

/**
 * One instance's view of the routing. In each method, `target` is the option `instance` of a job, signal or schedule,
 * and `subject` names that job, signal or schedule at the start of a sentence.
 */
export class InstanceRoute implements InstanceIdentity {
  readonly name: string;
  readonly group: string | undefined;

  /** @param all - All instances of the app, including this one. */
  constructor(
    own: InstanceIdentity = UNNAMED,
    readonly all: readonly InstanceIdentity[] = [own],
  ) {
    this.name = own.name;
    this.group = own.group;
  }

  owns(target = DEFAULT_INSTANCE): boolean {
    return target === this.name || target === this.group;
  }

  /** Returns the instances of the app that `target` stands for. */
  membersOf(target = DEFAULT_INSTANCE): InstanceIdentity[] {
    return this.all.filter(({ name, group }) => target === name || target === group);
  }

  /** The names of the instances in this instance's group. Undefined if the instance has no group. */
  get groupMembers(): string[] | undefined {
    return this.group === undefined ? undefined : this.membersOf(this.group).map(({ name }) => name);
  }

  isGroup(target: string | undefined): boolean {
    return target !== undefined && this.all.some(({ group }) => group === target);
  }

  /** @throws An error with the code `UNKNOWN_INSTANCE` if the app has no such instance or group. */
  requireKnown(subject: string, target = DEFAULT_INSTANCE): void {
    if (this.membersOf(target).length > 0) return;
    const problem =
      target === DEFAULT_INSTANCE
        ? 'names no instance, but this app has only named instances. Set its option instance, or add a ' +
          'RatchetModule.forRoot() without a name.'
        : `belongs to ${showValue(target)}, but this app has no instance or group of that name. ` +
          `Correct the option instance, or add RatchetModule.forRoot({ name: '${target}', … }).`;
    throw ratchetError('UNKNOWN_INSTANCE', `${subject} ${problem} ${knownNames(this.all, target)}`);
  }

  /**
   * @param fix - Replaces the advice to use the scheduler of the right instance.
   * @throws An error with the code `WRONG_INSTANCE` or `UNKNOWN_INSTANCE` unless this instance owns `target`.
   */
  requireOwn(subject: string, target = DEFAULT_INSTANCE, fix?: string): void {
    if (this.owns(target)) return;
    this.requireKnown(subject, target);
    const [owner, lookup] = this.isGroup(target)
      ? [`the group "${target}"`, `pick('${target}', key)`]
      : [describeInstance(target), `get('${target}')`];
    const advice = fix ?? `Use RatchetInstances.${lookup}, or change the option instance of the definition.`;
    throw ratchetError(
      'WRONG_INSTANCE',
      `${subject} belongs to ${owner}, but the call was made on ${describeInstance(this.name)}. ${advice}`,
    );
  }

  /** Works like `requireOwn`, for a job definition. */
  requireOwnJob({ name, instance }: RoutedJob, fix?: string): void {
    this.requireOwn(`The job ${JSON.stringify(name)}`, instance, fix);
  }
}

/** The fields of a job definition that decide its instance. */
export interface RoutedJob {
  readonly name: string;
  readonly instance?: string | undefined;
}

export function describeInstance(name: string): string {
  return name === DEFAULT_INSTANCE ? 'the default instance' : `the instance "${name}"`;
}

/**
 * Returns the sentences that list the app's instances and groups, for an error about the unknown name `asked`.
 *
 * @param only - Suggests only names of this kind, for a caller that would reject the other kind too.
 */
export function knownNames(
  all: readonly InstanceIdentity[],
  asked: unknown,
  only?: 'names' | 'groups',
): string {
  const names = all.map(({ name }) => name);
  const groups = [...new Set(all.flatMap(({ group }) => group ?? []))];
  const listed = (noun: string, words: readonly string[]): string => {
    const quoted = words.map((word) => `"${word}"`);
    return `the ${noun}${words.length === 1 ? '' : 's'} ${listOf(quoted, 'and')}`;
  };
  const near = nearest(asked, only ? { names, groups }[only] : [...names, ...groups]);
  return (
    `The app has ${listed('instance', names)}${groups.length > 0 ? `, and ${listed('group', groups)}` : ''}.` +
    (near && near !== asked ? ` Did you mean "${near}"?` : '')
  );
}
