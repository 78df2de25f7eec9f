/** Lets a chaos worker reach behind the public entry of this release or of an earlier one. */
import { existsSync } from 'node:fs';

/** Imports a file by its name of today, or by its name in an earlier release. */
export function importInner(library, ...names) {
  return import(names.map((name) => new URL(name, library)).findLast(existsSync).href);
}

export async function debugPointsOf(library) {
  const names = [
    'events/engine-events.js',
    'observability/engine-events.js',
    'observability/debug-points.js',
  ];
  return (await importInner(library, ...names)).DebugPoints;
}
