import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Where this package lies. A bundle has no such place, or names one that holds something else or is gone. */
export const PACKAGE_FOLDER = locate();

/** Of this package, for the node's row and the boot line. `unknown` in a bundle, which has no package.json of ours. */
export const PACKAGE_VERSION = (PACKAGE_FOLDER && versionIn(PACKAGE_FOLDER)) ?? 'unknown';

function locate(): string | undefined {
  try {
    // Not `new URL(…, import.meta.url)`, which bundlers take for an import.
    return join(fileURLToPath(import.meta.url), '../../');
  } catch {
    return undefined;
  }
}

function versionIn(folder: string): string | undefined {
  try {
    const text = readFileSync(join(folder, 'package.json'), 'utf8');
    const { name, version } = JSON.parse(text) as { name?: string; version?: string };
    return name === 'nestjs-ratchet' ? version : undefined;
  } catch {
    return undefined;
  }
}
