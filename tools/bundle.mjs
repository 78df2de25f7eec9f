/**
 * Makes `dist/` from the compiler's output in `build/`. `npm run build` runs this script before commonjs-copy.mjs.
 *
 * Node needs about a millisecond for each module that it loads, so the files of `lib/` are joined into a few chunks. The entries share
 * these chunks, so that every class exists only once. Nothing is minified, every function keeps its name, and a comment above each part of a
 * chunk names its source file. The source maps name files and lines, but leave out the sources, which would add 6 MB to the package.
 */
import { chmod, cp, mkdir, readFile, writeFile } from 'node:fs/promises';
import { basename, dirname, join, relative } from 'node:path';
import { pathToFileURL } from 'node:url';
import { decode, encode } from '@jridgewell/sourcemap-codec';
import { build } from 'esbuild';
import { restoreNames } from './restore-names.mjs';
import { typingsOf } from './typings.mjs';

const ROOT = join(import.meta.dirname, '..');
const [LIB, BUILD, DIST] = ['lib', 'build', 'dist'].map((folder) => join(ROOT, folder));
/** lib/support/package-version.ts looks for package.json two folders above its own file, so the chunks must be one folder deep. */
const CHUNKS = 'chunks';
/** Each store looks for the script of its heartbeat thread next to its own file, which is a chunk. */
const HEARTBEAT_THREADS = [
  'lib/stores/postgres/cluster/beat-worker.mjs',
  'lib/stores/mongodb/cluster/mongo-beat-worker.mjs',
];
/** The files that `import()` loads, after the main entry or together with it. */
const LOADED_ON_DEMAND = ['lib/cli/execute.ts', 'lib/stores/postgres/postgres-store.ts'];
/** The entries that programs also use without the main entry. These entries must not load the main entry. */
const STANDALONE = ['./embedded', './metric-producer', './store'];

const manifest = JSON.parse(await readFile(join(ROOT, 'package.json'), 'utf8'));
const entries = Object.entries(manifest.exports).filter(([, { types }]) => types);
const bin = manifest.bin[manifest.name];
const sourceOf = (target) => join(LIB, relative('dist', target)).replace(/\.js$/, '.ts');

/**
 * esbuild makes one chunk for each combination of entries that share a file, which would cut the main entry into more than 40 chunks. So
 * these files get an import of the whole main entry. An app that uses one of them has loaded the main entry anyway.
 */
const importersOfMain = new Set([
  ...entries
    .filter(([name]) => name !== '.' && !STANDALONE.includes(name))
    .map(([, entry]) => sourceOf(entry.import)),
  ...LOADED_ON_DEMAND.map((file) => join(ROOT, file)),
]);

/** Gives esbuild the compiler's output for each TypeScript file, because esbuild itself emits no decorator metadata. */
async function loadCompiled({ path }) {
  const compiled = join(BUILD, relative(LIB, path)).replace(/\.ts$/, '.js');
  const [code, map] = await Promise.all([readFile(compiled, 'utf8'), readFile(`${compiled}.map`, 'base64')]);
  const contents = [
    withoutDocComments(code.replace(/^\/\/# sourceMappingURL=.*/m, '')),
    importersOfMain.has(path) ? `import ${JSON.stringify(join(LIB, 'index.ts'))};` : '',
    `//# sourceMappingURL=data:application/json;base64,${map}`,
  ];
  return { contents: contents.join('\n'), loader: 'js' };
}

/** The typings already have the doc comments. Their lines stay, so that the source map still fits. */
function withoutDocComments(code) {
  return code.replaceAll(/^ *\/\*\*(?:(?!\*\/)[\s\S])*\*\/$/gm, (comment) =>
    comment.replaceAll(/[^\n]/g, ''),
  );
}

/** Puts the text of the migrations into one CommonJS file, which the CommonJS copy of the package can share. */
function shareMigrations({ onResolve, onLoad }) {
  const folder = 'stores/postgres/migrations';
  onResolve({ filter: /^\.\/generated\/index\.js$/ }, () => ({ path: join(LIB, folder, 'migrations.cjs') }));
  onLoad({ filter: /[\\/]migrations\.cjs$/ }, async () => {
    const migrations = await import(pathToFileURL(join(BUILD, folder, 'generated/index.js')).href);
    return { contents: migrationsModule(migrations.default), loader: 'copy' };
  });
}

/** A migration repeats each function that it replaces. So the module has each paragraph of SQL once, and joins them when it is loaded. */
function migrationsModule(migrations) {
  const paragraphs = [...new Set(migrations.flatMap(({ sql }) => sql.split('\n\n')))];
  const numberOf = (paragraph) => paragraphs.indexOf(paragraph);
  const listed = migrations.map((migration) => ({
    ...migration,
    sql: migration.sql.split('\n\n').map(numberOf),
  }));
  return `const paragraphs = ${JSON.stringify(paragraphs, null, 2)};
module.exports = ${JSON.stringify(listed)}.map((migration) => ({
  ...migration,
  sql: migration.sql.map((number) => paragraphs[number]).join('\\n\\n'),
}));
`;
}

/** Does the same for the dashboard's page. */
function sharePage({ onResolve, onLoad }) {
  onResolve({ filter: /^\.\/built-page\.js$/ }, () => ({ path: join(LIB, 'dashboard/built-page.cjs') }));
  onLoad({ filter: /[\\/]built-page\.cjs$/ }, async () => {
    const page = await import(pathToFileURL(join(LIB, 'dashboard/built-page.js')).href);
    const lines = Object.entries(page).map(([name, text]) => `exports.${name} = ${JSON.stringify(text)};\n`);
    return { contents: lines.join(''), loader: 'copy' };
  });
}

async function bundle(options) {
  const { outputFiles, warnings } = await build({
    absWorkingDir: ROOT,
    bundle: true,
    format: 'esm',
    platform: 'node',
    packages: 'external',
    // With `"sideEffects": false`, esbuild would drop the added imports of the main entry.
    ignoreAnnotations: true,
    // A CommonJS file stays a file of its own, because it needs the real `require`.
    loader: { '.cjs': 'copy' },
    assetNames: `${CHUNKS}/[name]`,
    chunkNames: `${CHUNKS}/[name]-[hash]`,
    sourcemap: true,
    sourcesContent: false,
    plugins: [
      { name: 'compiled', setup: ({ onLoad }) => onLoad({ filter: /\.ts$/ }, loadCompiled) },
      { name: 'migrations', setup: shareMigrations },
      { name: 'page', setup: sharePage },
    ],
    write: false,
    ...options,
  });
  if (warnings.length > 0)
    throw new Error('The build must have no warnings. esbuild has printed them above.');
  const texts = new Map(outputFiles.map(({ path, text }) => [path, text]));
  for (const [path, text] of texts) {
    const map = texts.get(`${path}.map`);
    await mkdir(dirname(path), { recursive: true });
    if (path.endsWith('.map')) await writeFile(path, withoutColumns(JSON.parse(text)));
    else await writeFile(path, map ? restoreNames(text, JSON.parse(map)) : text);
  }
}

/**
 * Returns a source map that names the same file, line and function for every position, in a quarter of the size. A position gets the
 * column at which its part of the source line starts.
 */
function withoutColumns(map) {
  // A segment is [column, source file, source line, source column, name].
  const differs = (segment, before) => !before || [1, 2, 4].some((field) => segment[field] !== before[field]);
  const lines = decode(map.mappings).map((line) =>
    line.filter((segment, index) => differs(segment, line[index - 1])),
  );
  return JSON.stringify({ ...map, mappings: encode(lines) });
}

/** Copies the type declarations that the entries need. The others describe code that no user can import. */
async function copyTypings() {
  const typings = await Promise.all(
    entries.map(([, { types }]) => typingsOf(join(BUILD, relative('dist', types)))),
  );
  for (const file of new Set(typings.flatMap(({ files }) => files)))
    await cp(file, join(DIST, relative(BUILD, file)));
}

await bundle({
  entryPoints: [...entries.map(([, entry]) => entry.import), bin].map(sourceOf),
  splitting: true,
  outbase: LIB,
  outdir: DIST,
});
for (const script of HEARTBEAT_THREADS)
  await bundle({ entryPoints: [script], outfile: join(DIST, CHUNKS, basename(script)) });
await copyTypings();
// npm makes the bin executable when it links the package, but each new build of a linked checkout replaces that file.
await chmod(join(ROOT, bin), 0o755);
