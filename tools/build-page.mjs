/** Bundles the folder `page` into one HTML document, with the licences of the packages in it, as lib/dashboard/built-page.js. */
import { createHash } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { build } from 'esbuild';

const ROOT = join(import.meta.dirname, '..');
const TARGET = 'lib/dashboard/built-page.js';
const read = (...path) => readFile(join(ROOT, ...path), 'utf8');
const hash = (text) => `sha256-${createHash('sha256').update(text).digest('base64')}`;

const { outputFiles, metafile } = await build({
  absWorkingDir: ROOT,
  entryPoints: ['page/main.tsx', 'page/styles/main.css'],
  outdir: 'page',
  bundle: true,
  minify: true,
  loader: { '.svg': 'dataurl' },
  format: 'esm',
  target: ['chrome111', 'firefox115', 'safari16.4'],
  metafile: true,
  write: false,
});
const [script, style] = ['.js', '.css'].map((end) => outputFiles.find(({ path }) => path.endsWith(end)).text);

const packages = Object.keys(metafile.inputs).flatMap(
  (file) => /node_modules\/((@[^/]+\/)?[^/]+)/.exec(file)?.[1] ?? [],
);
const licences = await Promise.all(
  [...new Set(packages)]
    .sort()
    .map(async (name) => `${name}\n\n${await read('node_modules', name, 'LICENSE')}`),
);

const html = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Ratchet</title>
<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(await read('page', 'icon.svg'))}">
<style>${style}</style>
<body>
<noscript>This dashboard needs JavaScript.</noscript>
<div id="app"></div>
<script type="module">${script}</script>
<!-- This page contains:\n\n${licences.join('\n\n')}\n-->
</html>
`;
const code = Object.entries({ html, scriptHash: hash(script), styleHash: hash(style) })
  .map(([name, value]) => `export const ${name} = ${JSON.stringify(value)};\n`)
  .join('');
// Tests that are running may be reading it.
if (code !== (await read(TARGET).catch(() => ''))) await writeFile(join(ROOT, TARGET), code);
