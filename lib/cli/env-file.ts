/**
 * Loads the files that `--env-file` names, for execute.ts. If this flag comes after the script's name, Node checks that
 * the file exists, but does not load it.
 * The parser must be that of dotenv, as in @nestjs/config, so that the command gets the same values as the app.
 */
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { parse } from 'dotenv';
import { describeError } from '../errors/describe-error.js';
import { Failure } from './failure.js';
import { decodeFile } from '../support/input/decode-file.js';

/**
 * Adds the variables from the files to `env`. As with `node --env-file`, a later file overrides an earlier file, and
 * the environment overrides all files.
 *
 * Only `${NAME}` is replaced, and only if that variable is set. The package dotenv-expand would also remove `$word`
 * from a password, which an app without the option `expandVariables` keeps.
 *
 * @param env - `process.env`, except in tests. `pg` reads `PGPASSWORD` there, and the `--config` file may read its own
 * variables.
 * @returns The variables with their values from the files, even where the environment overrides them.
 */
export function loadEnvFiles(files: readonly string[], env: NodeJS.ProcessEnv): Map<string, string> {
  const loaded = new Map<string, string>();
  const expand = (reference: string, name: string): string => env[name] || (loaded.get(name) ?? reference);
  for (const file of files) {
    for (const [name, value] of Object.entries(parse(readText(file))))
      loaded.set(name, value.replace(/\$\{(\w+)\}/g, expand));
  }
  for (const [name, value] of loaded) env[name] ||= value;
  return loaded;
}

/**
 * Stops the command if the environment overrides the `DATABASE_URL` from the env files, because the command could then
 * change another database than was meant. Returns a warning if that URL contains an unexpanded variable such as `$HOST`.
 * Neither message may show a part of the URL, because what looks like a variable may be part of the password.
 */
export function checkUrlOfFiles(inFiles: string | undefined, inUse: string | undefined): string | undefined {
  if (!inFiles) return undefined;
  if (inFiles !== inUse)
    throw new Failure(
      'usage',
      'The environment and --env-file have different values for DATABASE_URL, so nothing was done.',
      "To use the file's value, unset the environment variable. To use any other value, pass it with --url.",
    );
  return /\$[{a-z_]/i.test(inFiles)
    ? 'The DATABASE_URL from --env-file seems to contain a variable that was not replaced. Write the variable as ' +
        '${NAME}, and set it in the environment or above the first line with DATABASE_URL. ' +
        'If the $ is part of a password, write it as %24.'
    : undefined;
}

/**
 * True if the working directory has a file named `.env`. A folder named `.env` does not count, because that is usually
 * a Python virtual environment.
 */
export function hasDotEnv(): boolean {
  return statSync('.env', { throwIfNoEntry: false })?.isFile() ?? false;
}

function readText(file: string): string {
  try {
    return decodeFile(readFileSync(file));
  } catch (error) {
    const { code, message } = describeError(error);
    const problem = code === 'ENOENT' ? 'does not exist.' : `cannot be read: ${message}`;
    throw new Failure('usage', `--env-file: The file ${resolve(file)} ${problem}`);
  }
}
