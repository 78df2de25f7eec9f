/**
 * Loads the file that the `--config` flag names. `Session` calls this. The command line runs no other code of the
 * user's app.
 */
import { existsSync, readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { isRatchetError } from '../errors/catalogue.js';
import { describeError, errorMessage } from '../errors/describe-error.js';
import { wrongValue } from '../errors/wording.js';
import { DEFAULT_INSTANCE, readInstanceName } from '../jobs/rules/instance-route.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject, readInput } from '../support/input/reader.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { RatchetPorts } from '../nest/ports.js';
import { DATA_FIELDS } from '../admin/operator/redaction.js';
import { Failure } from './failure.js';
import { decodeFile, utf16KindOf } from '../support/input/decode-file.js';

/** The options of the app's `RatchetModule` that the command line also uses. */
export interface Config extends Pick<RatchetPorts, 'coordinator'> {
  readonly redact: Redact;
  /** The option as the file gives it. `Session` validates it. */
  readonly encryption?: unknown;
}

/** One entry of the export `instances`. `Session` validates the values when the instance is used. */
export interface InstanceConfig {
  readonly name: string;
  readonly group?: string | undefined;
  /** Absent for the default instance if the file does not list it. `DATABASE_URL` then gives its database. */
  readonly options?: Readonly<Record<(typeof INSTANCE_OPTIONS)[number], unknown>>;
}

const ENQUEUE_OPTIONS = ['overrides', 'limits', 'idempotencyExpiry'] as const;
const INSTANCE_OPTIONS = [
  'connection',
  'schema',
  'redact',
  'encryption',
  'coordinator',
  ...ENQUEUE_OPTIONS,
] as const;

/**
 * The `redact` hook that is used if the app's hook is unknown. It hides job data completely, because only the app knows which
 * parts are secret.
 */
function hideData(placeholder: string): Redact {
  return (value, { field }) => (DATA_FIELDS.includes(field) ? placeholder : redactSecrets(value));
}

function refusalFor(file: string): (problem: string, ...fix: string[]) => never {
  return (problem, ...fix) => {
    throw new Failure('usage', `--config: The file ${resolve(file)} ${problem}`, ...fix);
  };
}

/** Imports the file, and returns the objects that can hold its exports. */
async function importLevels(file: string): Promise<Record<string, unknown>[]> {
  const path = resolve(file);
  const refuse = refusalFor(file);
  if (!existsSync(path)) refuse('does not exist.');
  if (await readFile(path).then(utf16KindOf, () => undefined))
    refuse('is UTF-16, which Node cannot load. Save it as UTF-8.');
  let exported: unknown = await import(pathToFileURL(path).href).catch((error: unknown) =>
    refuse(
      `cannot be loaded: ${messageWithoutKeys(error)}`,
      ...(/\.[cm]?ts$/i.test(path)
        ? [
            `Node ${process.versions.node} cannot run this TypeScript file. ` +
              'Pass the compiled file instead, such as dist/ratchet.config.js.',
          ]
        : []),
    ),
  );
  // Search up to two levels of `default`. The exports of a CommonJS module arrive as the default export, and a default
  // export that was compiled to CommonJS is nested one level deeper.
  const levels: Record<string, unknown>[] = [];
  for (; levels.length < 3 && isPlainObject(exported); exported = exported['default']) levels.push(exported);
  return levels;
}

/** Node detects only some named exports of a CommonJS module, so the others may exist only on the default export. */
function findExport(levels: readonly Record<string, unknown>[], name: string): unknown {
  return levels.find((level) => level[name] !== undefined)?.[name];
}

/**
 * Returns the entries of the export `instances`, or `undefined` if there is no such export.
 *
 * @param options - Without `isNeeded`, a file that cannot be loaded is left to `loadConfig`. Some commands never need it.
 * A file that mentions instances is always needed, because it may name another database than `DATABASE_URL`.
 */
export async function loadInstances(
  file: string | undefined,
  { isNeeded }: { readonly isNeeded: boolean },
): Promise<InstanceConfig[] | undefined> {
  if (file === undefined) return undefined;
  const refuse = refusalFor(file);
  const levels = await importLevels(file).catch((error: unknown) => {
    if (isNeeded || mentionsInstances(file)) throw error;
    return [];
  });
  const given = await resolveExport(findExport(levels, 'instances')).catch((error: unknown) =>
    refuse(`exports "instances", which failed: ${messageWithoutKeys(error)}`),
  );
  if (given === undefined) return undefined;
  if (!isPlainObject(given) || Object.keys(given).length === 0)
    return refuse(
      'must export "instances" as an object with one entry for each name, such as { billing: { connection: url } }.',
    );
  try {
    return OptionSection.collect({ instances: given }, (root) =>
      root.section('instances', (instances) => instances.keys().map((name) => readInstance(instances, name))),
    );
  } catch (error) {
    if (!isRatchetError(error, 'INVALID_OPTION')) throw error;
    throw new Failure(
      'usage',
      ...error.problems.map(({ option, problem }) => `--config: ${option} ${problem}`),
    );
  }
}

function mentionsInstances(file: string): boolean {
  try {
    return /\binstances\b/.test(decodeFile(readFileSync(file)));
  } catch {
    return false;
  }
}

function readInstance(instances: OptionSection, name: string): InstanceConfig {
  const refuse = (_: string, value: unknown, allowed: string): never => {
    throw new Failure('usage', `--config: Each key of "instances" ${wrongValue(value, allowed)}`);
  };
  readInput(name, 'name', refuse, readInstanceName);
  const entry = instances.peek(name);
  // An entry may be just a URL. A variable that is not set fails only the commands that use this instance.
  if (!isPlainObject(entry))
    return { name, options: { connection: entry } as Required<InstanceConfig>['options'] };
  return instances.section(name, (section) => {
    section.get(
      'redact',
      accept.when((hook): hook is Redact => typeof hook === 'function', 'a function'),
    );
    const options = Object.fromEntries(INSTANCE_OPTIONS.map((key) => [key, section.peek(key)]));
    const group = section.get('group', readInstanceName);
    if (group && [DEFAULT_INSTANCE, ...instances.keys()].includes(group))
      throw new Failure('usage', `--config: "${group}" names an instance and a group. Rename the group.`);
    return { name, group, options: options as Required<InstanceConfig>['options'] };
  });
}

/** Returns the options for one instance. Of the file's other exports, a named instance inherits only `redact`. */
export async function loadConfig(file: string | undefined, instance?: InstanceConfig): Promise<Config> {
  if (file === undefined) return { redact: hideData('[hidden without --config]') };
  const refuse = refusalFor(file);
  const levels = await importLevels(file);
  const inherited = (instance?.name ?? DEFAULT_INSTANCE) === DEFAULT_INSTANCE ? levels : [];
  const find = (name: 'encryption' | 'coordinator'): unknown =>
    instance?.options?.[name] ?? findExport(inherited, name);
  const redact = [instance?.options ?? {}, ...levels]
    .map((level: Readonly<Record<string, unknown>>) => level['redact'])
    .find((hook) => typeof hook === 'function');
  const given = find('encryption');
  const hasOtherUse =
    given !== undefined || ['instances', ...ENQUEUE_OPTIONS].some((name) => findExport(levels, name));
  if (!redact && (!hasOtherUse || findExport(levels, 'redact') !== undefined))
    refuse(
      'does not export a function named "redact".',
      "To use the default redaction, add this line: export { redactSecrets as redact } from 'nestjs-ratchet';",
    );
  const encryption = await resolveExport(given).catch((error: unknown) =>
    refuse(`exports "encryption", which failed: ${messageWithoutKeys(error)}`),
  );
  return {
    redact: redact ?? hideData('[hidden, because --config exports no redact]'),
    coordinator: find('coordinator'),
    encryption,
  } as Config;
}

/** Returns the module options that only the command `enqueue` uses. A named instance inherits none of them. */
export async function loadEnqueueOptions(file?: string, instance?: InstanceConfig): Promise<object> {
  const inherits = file !== undefined && (instance?.name ?? DEFAULT_INSTANCE) === DEFAULT_INSTANCE;
  const levels = inherits ? await importLevels(file) : [];
  return Object.fromEntries(
    ENQUEUE_OPTIONS.map((key) => [key, instance?.options?.[key] ?? findExport(levels, key)]),
  );
}

/** CommonJS has no top-level `await`, so an export may be a promise, or a function that returns the value or a promise. */
async function resolveExport(given: unknown): Promise<unknown> {
  return await (typeof given === 'function' ? (given as () => unknown)() : given);
}

const HIDDEN = '[hidden]';
/** Matches 32 bytes as hex, base64 or base64url. */
const WHOLE_KEY = /(?<![\w+/-])(?:[\da-f]{64}|[\w+/-]{43}=?)(?![\w+/-]|\.\w)/gi;
const LONG_WORD = /[a-z\d]{8,}/gi;
/** Matches words such as `Unexpected`, `randomBytes` and `DATABASE`. */
const ORDINARY_WORD = /^(?:[A-Z]?[a-z]+(?:[A-Z][a-z]{2,})*|[A-Z]+)$/;

/** Returns the message of an error from the config file. That file holds the app's keys, which no message may show. */
function messageWithoutKeys(error: unknown): string {
  const message = errorMessage(error).replace(WHOLE_KEY, HIDDEN);
  // Node quotes a piece of the source in these errors, and that piece can be a part of a key.
  const quotesSource = ['SyntaxError', 'ReferenceError'].includes(describeError(error).name);
  return quotesSource
    ? message.replace(LONG_WORD, (word) => (ORDINARY_WORD.test(word) ? word : HIDDEN))
    : message;
}
