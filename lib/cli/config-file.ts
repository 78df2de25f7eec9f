/**
 * Loads the file that the `--config` flag names. `Session` calls this. The command line runs no other code of the
 * user's app.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { describeError } from '../errors/describe-error.js';
import { isPlainObject } from '../support/input/reader.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { RatchetPorts } from '../nest/ports.js';
import { DATA_FIELDS } from '../admin/operator/redaction.js';
import { Failure } from './failure.js';

/** The options of the app's `RatchetModule` that the command line also uses. */
export interface Config extends Pick<RatchetPorts, 'coordinator'> {
  readonly redact: Redact;
}

/**
 * The `redact` hook that is used without `--config`. It hides job data completely, because only the app knows which
 * parts are secret.
 */
const hideData: Redact = (value, { field }) =>
  DATA_FIELDS.includes(field) ? '[hidden without --config]' : redactSecrets(value);

export async function loadConfig(file: string | undefined): Promise<Config> {
  if (file === undefined) return { redact: hideData };
  const path = resolve(file);
  const refuse = (problem: string, ...fix: string[]): never => {
    throw new Failure('usage', `--config: The file ${path} ${problem}`, ...fix);
  };
  if (!existsSync(path)) refuse('does not exist.');
  let exported: unknown = await import(pathToFileURL(path).href).catch((error: unknown) =>
    refuse(
      `cannot be loaded: ${describeError(error).message}`,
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
  for (let depth = 0; depth < 3 && isPlainObject(exported); depth += 1) {
    const { redact, coordinator, default: inner } = exported;
    // Node detects only some named exports of a CommonJS module, so `coordinator` may exist only on the default export.
    const { coordinator: innerCoordinator } = isPlainObject(inner) ? inner : {};
    if (typeof redact === 'function')
      return { redact, coordinator: coordinator ?? innerCoordinator } as Config;
    exported = inner;
  }
  return refuse(
    'does not export a function named "redact".',
    "To use the default redaction, add this line: export { redactSecrets as redact } from 'nestjs-ratchet';",
  );
}
