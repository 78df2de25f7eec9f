/**
 * Decides on which instances a command runs, and combines their results. run.ts calls this. Without the export
 * `instances` in the `--config` file, a command runs on one database, and its output names no instance.
 * A command that changes something must never guess its instance.
 */
import type { INestApplicationContext } from '@nestjs/common';
import { listOf, showValue } from '../errors/wording.js';
import { DEFAULT_INSTANCE } from '../jobs/instance-route.js';
import type { Command, CommandContext, CommandResult, Lookup } from './command.js';
import { ACTION_APP_OPTIONS } from './commands/actions.js';
import { type InstanceConfig, loadInstances } from './config-file.js';
import { type Exit, Failure, failureOf } from './failure.js';
import type { Session } from './session.js';
import { findLooseMatch, notFoundMessage, paragraphs, section } from './text.js';

/** If the instances end with different exit codes, the first of these is used. */
const WORST_FIRST: readonly Exit[] = ['crash', 'usage', 'database', 'critical', 'refused', 'behind'];

interface Instance {
  readonly name: string;
  readonly session: Session;
}

export async function runOnInstances(command: Command, call: CommandContext): Promise<CommandResult> {
  const { flags, session, throwUsageError: misused } = call;
  const choice = flags.has('all') ? '--all' : flags.has('instance') ? '--instance' : undefined;
  if (flags.has('all') && flags.has('instance')) misused('--all cannot be combined with --instance.');
  if (flags.has('all') && flags.has('cursor'))
    misused(
      '--all cannot be combined with --cursor. Replace --all with --instance and the name of the instance.',
    );
  if (flags.has('url') || flags.has('schema')) {
    if (choice)
      misused(`${choice} cannot be combined with --url or --schema, because the --config file gives both.`);
    if (flags.has('url')) return command.run(call);
  }
  const configs = await loadInstances(flags.text('config'), { isNeeded: choice !== undefined });
  if (!configs) {
    if (choice) misused(`${choice} needs --config with a file that exports "instances".`);
    return command.run(call);
  }
  const instances = withDefault(configs, session).map((config) => ({
    name: config.name,
    session: session.forInstance(config),
  }));
  if (flags.has('all')) return runOnAll(command, call, instances);
  const names = instances.map(({ name }) => name);
  const typed = flags.text('instance') ?? (flags.has('schema') ? DEFAULT_INSTANCE : undefined);
  if (typed !== undefined) {
    const chosen = instances.find(({ name }) => name === findLooseMatch(typed, names));
    if (!chosen) throw new Failure('usage', notFoundMessage('instance', typed, names), namesLine(instances));
    return runOn(command, call, chosen);
  }
  const [only, second] = instances;
  if (only && !second) return runOn(command, call, only);
  const lookup = command.lookup?.(call);
  if (lookup) return findAndRun(command, call, instances, lookup);
  const choices = command.flags?.includes('all') ? '--instance NAME or --all' : '--instance NAME';
  const fallback = command.usesDefaultInstance && instances.find(({ name }) => name === DEFAULT_INSTANCE);
  if (!fallback) throw new Failure('usage', `Choose an instance with ${choices}.`, namesLine(instances));
  const result = await runOn(command, call, fallback);
  const hint = `This was only the default instance. For others, pass ${choices}. ${namesLine(instances)}`;
  return { ...result, hints: [...(result.hints ?? []), hint] };
}

/** Adds the database of `DATABASE_URL` as the default instance, unless the file has a default instance or that database. */
function withDefault(configs: readonly InstanceConfig[], session: Session): readonly InstanceConfig[] {
  const isListed = configs.some((config) => config.name === DEFAULT_INSTANCE || session.isSameAs(config));
  return isListed || !session.hasUrl ? configs : [{ name: DEFAULT_INSTANCE }, ...configs];
}

function namesLine(instances: readonly Instance[]): string {
  return `The instances are ${quotedNames(instances)}.`;
}

function quotedNames(instances: readonly Instance[]): string {
  return listOf(
    instances.map(({ name }) => showValue(name)),
    'and',
  );
}

async function runOn(command: Command, call: CommandContext, instance: Instance): Promise<CommandResult> {
  try {
    const result = await command.run({ ...call, session: instance.session });
    return { ...result, json: { instance: instance.name, ...(result.json as object) } };
  } catch (error) {
    throw Object.assign(failureOf(error), { instance: instance.name });
  }
}

/** Runs the command on all instances at once, so that databases that do not respond cost only one timeout. */
async function runOnAll(
  command: Command,
  call: CommandContext,
  instances: readonly Instance[],
): Promise<CommandResult> {
  const results = await Promise.all(
    instances.map(async (instance) => {
      const result = await runOn(command, call, instance).catch((error: unknown): CommandResult => {
        const { exit, message, lines } = failureOf(error);
        const json = { instance: instance.name, error: { kind: exit, message } };
        return { json, lines: ['The command failed on this instance.'], hints: lines, exit };
      });
      return { ...result, title: `Instance ${showValue(instance.name)}` };
    }),
  );
  return {
    json: { instances: results.map(({ json }) => json) },
    lines: paragraphs(...results.map(({ title, lines }) => section(title, lines))),
    hints: results.flatMap(({ title, hints }) => section(title, hints)),
    exit: WORST_FIRST.find((exit) => results.some((result) => result.exit === exit)) ?? 'done',
  };
}

/** Asks all instances for an id, and runs the command on the one instance that has the id. */
async function findAndRun(
  command: Command,
  call: CommandContext,
  instances: readonly Instance[],
  { thing, id, isUnique, isIn }: Lookup,
): Promise<CommandResult> {
  const answers = await Promise.all(
    instances.map(async (instance) => {
      try {
        const app: INestApplicationContext = await instance.session.app(ACTION_APP_OPTIONS);
        return { ...instance, isFound: await isIn(app), failure: undefined };
      } catch (error) {
        return { ...instance, isFound: false, failure: failureOf(error) };
      } finally {
        await instance.session.close();
      }
    }),
  );
  const what = `${thing} ${showValue(id)}`;
  const found = answers.filter(({ isFound }) => isFound);
  const problems = answers.flatMap(({ name, failure }) =>
    section(`Instance ${showValue(name)} could not be searched`, failure?.lines),
  );
  const [first, second] = found;
  if (second)
    throw new Failure(
      'usage',
      `The instances ${quotedNames(found)} have the ${what}. Choose one with --instance NAME.`,
    );
  // An id that is not unique could also exist in an instance that did not answer.
  if (first && (isUnique || problems.length === 0)) {
    const result = await runOn(command, call, first);
    const hint = `The ${thing} is in the instance ${showValue(first.name)}.`;
    return { ...result, hints: [...problems, hint, ...(result.hints ?? [])] };
  }
  const exit = WORST_FIRST.find((worst) => answers.some(({ failure }) => failure?.exit === worst));
  if (!exit) throw new Failure('refused', `No instance has the ${what}.`, namesLine(instances));
  const summary = first
    ? `The instance ${showValue(first.name)} has the ${what}, but another may have it too. Choose one with --instance NAME.`
    : `The ${what} was not found, but not all instances could be searched.`;
  throw new Failure(exit, summary, ...problems);
}
