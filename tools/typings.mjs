/** Follows the imports of an entry's type declarations, for the build and for the package check. */
import { readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';

/** The character after the name tells an import from the words `from "…"` in the type of a message. */
const IMPORT = /(?:\sfrom|\bimport\(|^import)\s*['"]([^'"]+)['"](?:[;,)]| with \{)/gm;

/** Returns the declaration files that `entry` needs, and the packages that those files import. */
export async function typingsOf(entry) {
  const seen = new Set();
  const modules = new Set();
  const visit = async (file) => {
    if (seen.has(file)) return;
    seen.add(file);
    // An import that is allowed to fail is not needed: test/fixtures/clients compiles without it.
    const text = (await readFile(file, 'utf8')).replaceAll(/@ts-ignore.*\n.*/g, '');
    for (const [, name] of text.matchAll(IMPORT)) {
      if (name.startsWith('.')) await visit(join(dirname(file), name.replace(/\.js$/, '.d.ts')));
      else if (!name.startsWith('node:'))
        modules.add(
          name
            .split('/')
            .slice(0, name.startsWith('@') ? 2 : 1)
            .join('/'),
        );
    }
  };
  await visit(entry);
  return { files: [...seen], packages: [...modules].sort() };
}
