/**
 * Finds the folder and the version of this package. This file must stay two folders below package.json, as the chunks of
 * the build are.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The folder of this package. In a bundle, the path is `undefined`, points to another folder, or no longer exists. */
export const PACKAGE_FOLDER = findPackageFolder();

/**
 * The version of this package, as stored with the node and logged at boot. The value is `unknown` in a bundle, which
 * does not contain Ratchet's package.json.
 */
export const PACKAGE_VERSION = (PACKAGE_FOLDER && versionIn(PACKAGE_FOLDER)) ?? 'unknown';

function findPackageFolder(): string | undefined {
  try {
    // Do not use `new URL(…, import.meta.url)` here, because bundlers treat that as an import.
    return join(fileURLToPath(import.meta.url), '../../../');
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
