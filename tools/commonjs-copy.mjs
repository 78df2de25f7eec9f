/**
 * Writes a `.cjs` file beside each module of `dist/` that an entry can load. This is the last step of `npm run build`.
 *
 * The copy is for Jest, whose `require` cannot load ES modules. Node and bundlers match an earlier condition in the `exports` of
 * package.json, so they never load the copy, and no class exists twice. The copy is minified and has no source maps, but classes and functions keep their names.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { build } from 'esbuild';

const ROOT = join(import.meta.dirname, '..');
const copyOf = (path) => path.replace(/\.js$/, '.cjs');

const manifest = JSON.parse(await readFile(join(ROOT, 'package.json'), 'utf8'));
const modules = new Set(
  Object.values(manifest.exports).flatMap((entry) => (entry.import ? join(ROOT, entry.import) : [])),
);

/** Leaves each import as it is, so that one module becomes one file, and notes the modules that are still to be converted. */
function followImport({ kind, path, importer }) {
  if (kind === 'entry-point') return undefined;
  const isOwnModule = path.startsWith('.') && path.endsWith('.js');
  if (isOwnModule) modules.add(join(dirname(importer), path));
  return { path: isOwnModule ? copyOf(path) : path, external: true };
}

// The loop also visits the modules that are added while it runs.
for (const module of modules) {
  const { outputFiles } = await build({
    entryPoints: [module],
    bundle: true,
    format: 'cjs',
    platform: 'node',
    plugins: [{ name: 'imports', setup: ({ onResolve }) => onResolve({ filter: /./ }, followImport) }],
    // Jest rejects `import()` unless Node runs with an experimental flag.
    supported: { 'dynamic-import': false },
    define: { 'import.meta.url': '__moduleUrl' },
    banner: { js: '"use strict";const __moduleUrl=require("node:url").pathToFileURL(__filename).href;' },
    ignoreAnnotations: true,
    minify: true,
    keepNames: true,
    lineLimit: 500,
    write: false,
  });
  await writeFile(copyOf(module), outputFiles[0].text);
}
