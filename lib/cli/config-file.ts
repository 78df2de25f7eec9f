/** Loads the file of `--config`, the only code of the app that the command line ever runs. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { describeError } from '../errors/describe-error.js';
import { isPlainObject } from '../support/input/reader.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { RatchetPorts } from '../nest/ports.js';
import { DATA_FIELDS } from '../admin/operator/redaction.js';
import { Failure } from './failure.js';

/** The options of the app's `RatchetModule` that count here too. */
export interface Config extends Pick<RatchetPorts, 'coordinator'> {
  readonly redact: Redact;
}

/** Only the app knows what is secret in its data. */
const hideData: Redact = (value, { field }) =>
  DATA_FIELDS.includes(field) ? '[hidden without --config]' : redactSecrets(value);

export async function loadConfig(file: string | undefined): Promise<Config> {
  if (file === undefined) return { redact: hideData };
  const path = resolve(file);
  const refuse = (problem: string, ...mend: string[]): never => {
    throw new Failure('usage', `--config: ${path} ${problem}`, ...mend);
  };
  if (!existsSync(path)) refuse('does not exist.');
  let exported: unknown = await import(pathToFileURL(path).href).catch((error: unknown) =>
    refuse(
      `cannot be loaded: ${describeError(error).message}`,
      ...(/\.[cm]?ts$/i.test(path)
        ? [
            `Node ${process.versions.node} does not run this TypeScript file. Name the compiled one, such as dist/ratchet.config.js.`,
          ]
        : []),
    ),
  );
  // CommonJS is the default export, and a default export that was compiled to CommonJS lies one deeper still.
  for (let depth = 0; depth < 3 && isPlainObject(exported); depth += 1) {
    const { redact, coordinator, default: inner } = exported;
    // Node finds only some of the names that CommonJS exports.
    const { coordinator: innerCoordinator } = isPlainObject(inner) ? inner : {};
    if (typeof redact === 'function')
      return { redact, coordinator: coordinator ?? innerCoordinator } as Config;
    exported = inner;
  }
  return refuse(
    'exports no function "redact".',
    "For the default, write: export { redactSecrets as redact } from 'nestjs-ratchet';",
  );
}
