/** Prints each exported class or function that has the wrong name, or that exists twice because two entries have their own copies. */
import { createRequire } from 'node:module';

const manifest = createRequire(import.meta.url)('nestjs-ratchet/package.json');

const seen = new Map();
for (const [entry, { types }] of Object.entries(manifest.exports)) {
  if (!types) continue;
  for (const [name, value] of Object.entries(await import(manifest.name + entry.slice(1)))) {
    if (typeof value !== 'function') continue;
    if (value.name !== name) console.log(`${name} is named ${value.name}`);
    if ((seen.get(name) ?? value) !== value) console.log(`${name} exists twice`);
    seen.set(name, value);
  }
}
