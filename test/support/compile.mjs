import { createHash } from 'node:crypto';
import {
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** What was transpiled before, by content: a dozen spec files and each run need the same again. */
const KEPT = fileURLToPath(new URL('../../.ratchet/compiled', import.meta.url));
const KEPT_FOR_MS = 7 * 86_400_000;
const require = createRequire(import.meta.url);
/** Another compiler, or other options, make another text. */
const HOW = [
  readFileSync(fileURLToPath(import.meta.url)),
  ...['typescript', '@swc/core'].map((name) => require(`${name}/package.json`).version),
].join();
const DECORATOR = /^\s*@\w|[(,] ?@[A-Z]\w*\(/m;

/**
 * Transpiles a folder for processes that know no jest. A copy of its own is written, so that `dist` is left to the build.
 * Mutations break it on purpose, for negative controls; one that changes nothing throws, since a control that controls
 * nothing must not pass.
 */
export function compileFolder(from, to, mutations = []) {
  const made = new Set();
  for (const file of readdirSync(from, { recursive: true, encoding: 'utf8' })) {
    const skipped =
      /(^|[/\\])(dist|output|node_modules)[/\\]/.test(file) ||
      !/\.[cm]?[jt]s$/.test(file) ||
      /\.(spec|d)\.ts$/.test(file);
    if (skipped) continue;
    const target = join(to, file.replace(/\.ts$/, '.js'));
    mkdirSync(dirname(target), { recursive: true });
    if (!file.endsWith('.ts')) {
      cpSync(join(from, file), target);
      continue;
    }
    const source = readFileSync(join(from, file), 'utf8');
    const own = mutations.filter((each) => file.endsWith(each.file));
    // swc is much faster. But mutations match the text that TypeScript writes, and the decorator metadata must be that of the build.
    let text = transpiled(source, own.length > 0 || DECORATOR.test(source) ? byTypeScript : bySwc);
    for (const mutation of own) {
      const mutated = text.replaceAll(mutation.from, mutation.to);
      if (mutated !== text) made.add(mutation);
      text = mutated;
    }
    writeFileSync(target, text);
  }
  for (const mutation of mutations) {
    if (!made.has(mutation)) throw new Error(`nothing in ${mutation.file} matches ${String(mutation.from)}`);
  }
}

/** Files change all the time; what they were a week ago is of no use. */
export function forgetOldCompilations() {
  mkdirSync(KEPT, { recursive: true });
  for (const name of readdirSync(KEPT)) {
    const path = join(KEPT, name);
    const stat = statSync(path, { throwIfNoEntry: false });
    if (stat && Date.now() - stat.mtimeMs > KEPT_FOR_MS) rmSync(path, { force: true });
  }
}

function transpiled(source, transpile) {
  const hash = createHash('sha256').update(HOW).update(transpile.name).update(source).digest('hex');
  const path = join(KEPT, `${hash}.js`);
  try {
    return readFileSync(path, 'utf8');
  } catch {
    const text = transpile(source);
    mkdirSync(KEPT, { recursive: true });
    // Others look for it at the same time.
    const own = `${path}.${String(process.pid)}`;
    writeFileSync(own, text);
    renameSync(own, path);
    return text;
  }
}

function bySwc(source) {
  return require('@swc/core').transformSync(source, {
    swcrc: false,
    isModule: true,
    jsc: {
      parser: { syntax: 'typescript' },
      transform: { verbatimModuleSyntax: true, useDefineForClassFields: true },
      target: 'es2022',
    },
  }).code;
}

function byTypeScript(source) {
  // Slow to load, and mostly not needed.
  const ts = require('typescript');
  return ts.transpileModule(source, {
    compilerOptions: {
      target: ts.ScriptTarget.ES2022,
      module: ts.ModuleKind.ESNext,
      verbatimModuleSyntax: true,
      experimentalDecorators: true,
      emitDecoratorMetadata: true,
    },
  }).outputText;
}
