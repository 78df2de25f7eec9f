/**
 * Decides on which instances a command runs, and combines their results. execute.ts calls this. Without the export
 * `instances` in the `--config` file, a command runs on one database, and its output names no instance.
 * A command that changes something must never guess its instance, and a result that lacks an instance must say so.
 */
import { listOf, showValue } from '../errors/wording.js';
import { DEFAULT_INSTANCE } from '../jobs/rules/instance-route.js';
import type { Command, CommandContext, CommandResult, Instance, Lookup } from './command.js';
import { ACTION_APP_OPTIONS } from './commands/actions.js';
import { type InstanceConfig, loadInstances } from './config-file.js';
import { type Exit, Failure, incompleteFields } from './failure.js';
import { failureOf } from './failure-of.js';
import { formatFlag } from './flags.js';
import { addCounts, checkMembersDiffer, type InstanceResult, mergePages, readCursors } from './groups.js';
import { hasMatchedNothing } from './padded-values.js';
import { keyWarnings, pickMember } from './pick.js';
import type { Session } from './session.js';
import type { CommandSyntax } from './syntax.js';
import { findLooseMatch, instanceTitle, notFoundMessage, paragraphs, section } from './text.js';

const INSTANCE_FLAGS = ['all', 'instance', 'pick'] as const;
/** If the instances end with different exit codes, the first of these is used. */
const WORST_FIRST: readonly Exit[] = [
  'crash',
  'usage',
  'database',
  'interrupted',
  'critical',
  'refused',
  'unconfirmed',
  'behind',
];

export async function runOnInstances(
  command: Command & CommandSyntax,
  call: CommandContext,
): Promise<CommandResult> {
  const { flags, session, throwUsageError } = call;
  const [instanceFlag] = INSTANCE_FLAGS.filter((flag) => flags.has(flag)).map(formatFlag);
  if (flags.has('all') && flags.has('instance')) throwUsageError('--all cannot be combined with --instance.');
  if (flags.has('all') && flags.has('cursor'))
    throwUsageError(
      '--all cannot be combined with --cursor. Replace --all with --instance and the name of the instance.',
    );
  if (flags.has('url') || flags.has('schema')) {
    if (instanceFlag)
      throwUsageError(
        `${instanceFlag} cannot be combined with --url or --schema, because the --config file gives both.`,
      );
    if (flags.has('url')) return command.run(call);
  }
  // Without `DATABASE_URL`, only the file can name a database. Its error then says more than "no URL was given".
  // The command with raw output, `sql`, needs no database.
  const isNeeded = instanceFlag !== undefined || (!session.hasUrl && !command.hasRawOutput);
  const configs = await loadInstances(flags.text('config'), { isNeeded });
  if (!configs) {
    if (instanceFlag) throwUsageError(`${instanceFlag} needs --config with a file that exports "instances".`);
    return command.run(call);
  }
  checkMembersDiffer(configs);
  const instances = withDefault(configs, session).map((config) => ({
    name: config.name,
    group: config.group,
    session: session.forInstance(config),
  }));
  const choice = chosenName(call, instances);
  const chosen = instances.find(({ name }) => name === choice);
  const members = instances.filter(({ group }) => choice === undefined || group === choice);
  if (command.runTogether) return command.runTogether(call, chosen ? [chosen] : members);
  if (flags.has('all')) return runOnAll(command, call, instances);
  const key = flags.text('pick');
  if (key !== undefined) {
    const grouped = (flags.has('instance') ? members : instances).filter(({ group }) => group);
    if (onlyGroup(grouped)) return runOn(command, call, await pickMember(grouped, key));
    throw new Failure('usage', '--pick needs one group. Pass its name to --instance.', namesLine(instances));
  }
  const warnings = chosen && command.flags?.includes('pick') ? keyWarnings(flags, chosen, instances) : [];
  if (chosen) return withHints(await runOn(command, call, chosen), ...warnings);
  if (choice && command.needsOneMember)
    throw new Failure(
      'usage',
      `${showValue(choice)} is a group, but this command needs one member. ${command.needsOneMember}`,
      `Choose one of ${quotedNames(members)} with --instance NAME${command.flags?.includes('pick') ? ', or add --pick KEY' : ''}.`,
    );
  // If the file lists nothing but one group, a command that only reads needs no choice.
  const isRead = command.usesDefaultInstance && !command.needsOneMember;
  const group = choice ?? (isRead ? onlyGroup(instances) : undefined);
  const lookup = command.lookup?.(call);
  if (lookup) return findAndRun(command, call, members, lookup, group);
  if (group) return runOnAll(command, call, members, group);
  const isSearch = command.searchesAll?.(call) ?? false;
  if (isSearch && !flags.has('cursor')) return runOnAll(command, call, instances);
  // A shell often exports `DATABASE_URL` for the app's own data. That variable must not hide the file's only group.
  const listed = isRead && !isSearch && onlyGroup(configs);
  if (listed) {
    const hint = `This was only the group "${listed}". For the database of DATABASE_URL, pass --instance default.`;
    const grouped = instances.filter((instance) => instance.group);
    return withHints(await runOnAll(command, call, grouped, listed), hint);
  }
  const flagHint =
    command.flags?.includes('all') && !isSearch ? '--instance NAME or --all' : '--instance NAME';
  const fallback =
    command.usesDefaultInstance && !isSearch && instances.find(({ name }) => name === DEFAULT_INSTANCE);
  if (!fallback) throw new Failure('usage', `Choose an instance with ${flagHint}.`, namesLine(instances));
  const result = await runOn(command, call, fallback);
  const hint = `This was only the default instance. For others, pass ${flagHint}. ${namesLine(instances)}`;
  return withHints(result, hint);
}

function withHints(result: CommandResult, ...hints: readonly string[]): CommandResult {
  return { ...result, hints: [...(result.hints ?? []), ...hints] };
}

/** Returns the group to which all of the instances belong, if there is such a group. */
function onlyGroup([first, ...others]: readonly Pick<InstanceConfig, 'group'>[]): string | undefined {
  return others.every(({ group }) => group === first?.group) ? first?.group : undefined;
}

/** Returns the name of the instance or group that the flags choose, or of the only instance. */
function chosenName({ flags }: CommandContext, instances: readonly Instance[]): string | undefined {
  const typed = flags.text('instance') ?? (flags.has('schema') ? DEFAULT_INSTANCE : undefined);
  if (typed === undefined) return instances.length === 1 ? instances[0]?.name : undefined;
  const names = [...new Set(instances.flatMap(({ name, group }) => [name, group ?? name]))];
  const chosen = findLooseMatch(typed, names);
  if (!chosen) throw new Failure('usage', notFoundMessage('instance', typed, names), namesLine(instances));
  return chosen;
}

/** Adds the database of `DATABASE_URL` as the default instance, unless the file has a default instance or that database. */
function withDefault(configs: readonly InstanceConfig[], session: Session): readonly InstanceConfig[] {
  const isListed = configs.some((config) => config.name === DEFAULT_INSTANCE || session.isSameAs(config));
  return isListed || !session.hasUrl ? configs : [{ name: DEFAULT_INSTANCE }, ...configs];
}

function namesLine(instances: readonly Instance[]): string {
  return `The instances are ${quotedNames(instances)}.${groupsHint(instances)}`;
}

function groupsHint(instances: readonly Instance[]): string {
  const groups = [...new Set(instances.flatMap(({ group }) => (group ? showValue(group) : [])))];
  return groups.length > 0 ? ` --instance also takes the group ${listOf(groups, 'or')}.` : '';
}

function quotedNames(instances: readonly { readonly name: string }[]): string {
  return listOf(
    instances.map(({ name }) => showValue(name)),
    'and',
  );
}

async function runOn(command: Command, call: CommandContext, instance: Instance): Promise<CommandResult> {
  try {
    const result = await command.run({ ...call, session: instance.session });
    const titled = section(instanceTitle(instance.name), result.lines).map((line) =>
      line.trim() ? line : '',
    );
    return {
      ...result,
      json: { instance: instance.name, ...(result.json as object) },
      lines: command.hasRawOutput ? result.lines : titled,
    };
  } catch (error) {
    throw Object.assign(failureOf(error), { instance: instance.name });
  }
}

/** Runs the command on all instances at once, so that databases that do not respond cost only one timeout. */
async function runOnAll(
  command: Command,
  call: CommandContext,
  instances: readonly (Instance & { readonly failure?: Failure | undefined })[],
  group?: string,
): Promise<CommandResult> {
  const cursors = readCursors(call.cursor, instances);
  const unfinished = instances.filter(({ name }) => cursors.get(name) !== null);
  const results = await Promise.all(
    unfinished.map(async (instance): Promise<InstanceResult> => {
      const { name } = instance;
      try {
        if (instance.failure) throw instance.failure;
        const cursor = cursors.get(name) ?? undefined;
        return { name, ...(await runOn(command, { ...call, cursor, group }, instance)) };
      } catch (error) {
        const failure = failureOf(error);
        const { exit, message } = failure;
        const json = { instance: name, error: { kind: exit, message } };
        const lines = section(instanceTitle(name), failure.lines);
        return { name, failure, json, lines, hints: ['The command failed on this instance.'], exit };
      }
    }),
  );
  // A mistake in the arguments fails on every member in the same way, and is reported once.
  const mistake = results[0]?.failure;
  if (group && mistake?.exit === 'usage' && results.every((one) => one.failure?.message === mistake.message))
    throw Object.assign(mistake, { instance: undefined });
  const merged = group ? (mergePages(results, cursors, call.flags.limit) ?? addCounts(results)) : undefined;
  const separate = results.filter(({ page }) => !(merged && page));
  const missing = results.filter(({ failure, page, counts }) =>
    merged ? !page && !counts : failure && !failure.isNotFound,
  );
  return {
    json: {
      group,
      ...incompleteFields(missing.map(({ name }) => name)),
      ...(merged?.json as object | undefined),
      instances: separate.map(({ json }) => json),
    },
    lines: paragraphs(
      ...separate.map(({ lines }) => lines),
      merged?.lines ?? [],
      missing.length > 0 ? [`This result is incomplete, because it lacks ${quotedNames(missing)}.`] : [],
    ),
    hints: results
      .flatMap(({ name, hints, page }) => section(instanceTitle(name), merged && page ? page.hints : hints))
      .concat(merged?.hints ?? []),
    isEmpty: results.every(hasMatchedNothing),
    exit: WORST_FIRST.find((exit) => results.some((result) => result.exit === exit)) ?? 'done',
  };
}

/** Asks the instances for an id, and runs the command on the one instance, or on all members of a group, with that id. */
async function findAndRun(
  command: Command,
  call: CommandContext,
  instances: readonly Instance[],
  { thing, id, isUnique, isIn, isKnownTo }: Lookup,
  group: string | undefined,
): Promise<CommandResult> {
  const answers = await Promise.all(
    instances.map(async (instance) => {
      try {
        const app = await instance.session.app(ACTION_APP_OPTIONS);
        const isFound = await isIn(app);
        const isKnown = isFound || (await isKnownTo?.(app));
        return { ...instance, isFound, isKnown, failure: undefined, isIdInvalid: false };
      } catch (error) {
        const failure = failureOf(error);
        // A `Failure` is about the instance's configuration. Any other usage error is about the id.
        return {
          ...instance,
          isFound: false,
          isKnown: false,
          failure,
          isIdInvalid: failure.exit === 'usage' && failure !== error,
        };
      }
    }),
  );
  const invalid = answers.find(({ isIdInvalid }) => isIdInvalid)?.failure;
  if (invalid) throw invalid;
  const what = `${thing} ${showValue(id)}`;
  const found = answers.filter(({ isFound }) => isFound);
  const problems = answers.flatMap(({ name, failure }) =>
    section(`${instanceTitle(name)} could not be searched`, failure?.lines),
  );
  const [first = answers.find(({ isKnown }) => isKnown), second] = found;
  const candidates = answers.filter(({ isFound, failure }) => isFound || failure);
  if (group && first && !isUnique) return runOnAll(command, call, candidates, group);
  if (second)
    throw new Failure(
      'usage',
      `The instances ${quotedNames(found)} have the ${what}. Choose one with --instance NAME.${groupsHint(found)}`,
    );
  // An id that is not unique could also exist in an instance that did not answer.
  if (first && (isUnique || problems.length === 0)) {
    const result = await runOn(command, call, first);
    return { ...result, hints: [...problems, ...(result.hints ?? [])] };
  }
  const exit = WORST_FIRST.find((worst) => answers.some(({ failure }) => failure?.exit === worst));
  const scope = group ? `member of the group ${showValue(group)}` : 'instance';
  if (!exit) throw new Failure('refused', `No ${scope} has the ${what}.`, namesLine(instances));
  const summary = first
    ? `The instance ${showValue(first.name)} has the ${what}, but another may have it too. Choose one with --instance NAME.`
    : `The search for the ${what} is incomplete. An instance that could not be searched may have it.`;
  const missing = answers.flatMap(({ name, failure }) => (failure ? name : []));
  throw Object.assign(new Failure(exit, summary, ...problems), { missing });
}
