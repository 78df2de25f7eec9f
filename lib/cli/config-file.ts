/**
 * Loads the file that the `--config` flag names. `Session` calls this. The command line runs no other code of the
 * user's app.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { describeError } from '../errors/describe-error.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { isPlainObject } from '../support/input/reader.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { RatchetPorts } from '../nest/ports.js';
import { DATA_FIELDS } from '../admin/operator/redaction.js';
import { Failure } from './failure.js';

/** The options of the app's `RatchetModule` that the command line also uses. */
export interface Config extends Pick<RatchetPorts, 'coordinator'> {
  readonly redact: Redact;
  /** The option as the file gives it. `Session` validates it. */
  readonly encryption?: unknown;
}

/**
 * The `redact` hook that is used if the app's hook is unknown. It hides job data completely, because only the app knows which
 * parts are secret.
 */
function hideData(placeholder: string): Redact {
  return (value, { field }) => (DATA_FIELDS.includes(field) ? placeholder : redactSecrets(value));
}

export async function loadConfig(file: string | undefined): Promise<Config> {
  if (file === undefined) return { redact: hideData('[hidden without --config]') };
  const path = resolve(file);
  const refuse = (problem: string, ...fix: string[]): never => {
    throw new Failure('usage', `--config: The file ${path} ${problem}`, ...fix);
  };
  if (!existsSync(path)) refuse('does not exist.');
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
  // Node detects only some named exports of a CommonJS module, so the others may exist only on the default export.
  const find = (name: string): unknown => levels.find((level) => level[name] !== undefined)?.[name];
  const redact = levels.map((level) => level['redact']).find((hook) => typeof hook === 'function');
  const given = find('encryption');
  if (!redact && (given === undefined || find('redact') !== undefined))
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
  const message = redactedMessage(error).replace(WHOLE_KEY, HIDDEN);
  // Node quotes a piece of the source in these errors, and that piece can be a part of a key.
  const quotesSource = ['SyntaxError', 'ReferenceError'].includes(describeError(error).name);
  return quotesSource
    ? message.replace(LONG_WORD, (word) => (ORDINARY_WORD.test(word) ? word : HIDDEN))
    : message;
}
