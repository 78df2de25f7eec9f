/** Type-checks snippets, for the specs of today's manual and of the last release's manual. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { GUIDE } from '../../docs/guide.js';
import { ROOT, type Snippet, type SnippetFile } from '../../docs/markdown.js';

export const TSC = join(ROOT, 'node_modules/@typescript/native/bin/tsc');

/** A file of the guide is assembled from several blocks, so messages name the file as well as the page. */
export function nameOf({ page, fileName }: Snippet): string {
  return GUIDE.includes(page) ? `${page}, ${fileName!}` : page;
}

/** The line of the page that a position of the written file stands for. */
function pageLine(snippet: Snippet, line: number): number {
  return snippet.line + line - snippet.offset;
}

/** A snippet that declares the transaction type needs a program of its own, because that type holds for a whole program. */
const declaresTypes = ({ source }: SnippetFile): boolean => source.includes('interface RatchetTypes');

/** Returns the errors in each file, by its path. `options` change the compiler options of the project. */
export async function compileSnippets(
  files: readonly SnippetFile[],
  options: object = {},
): Promise<Map<string, string[]>> {
  const programs = [
    files.filter((file) => !declaresTypes(file)),
    ...files.filter(declaresTypes).map((file) => [file]),
  ];
  const faults = new Map<string, string[]>();
  for (const program of programs)
    for (const [path, found] of await compile(program, options)) faults.set(path, found);
  return faults;
}

/** TypeScript 7 needs a fraction of the time that version 6 needs for the snippets and the library. */
async function compile(files: readonly SnippetFile[], options: object): Promise<Map<string, string[]>> {
  const project = join(dirname(files[0]!.path), 'tsconfig.json');
  writeFileSync(
    project,
    JSON.stringify({
      extends: join(ROOT, 'tsconfig.json'),
      compilerOptions: { rootDir: ROOT, isolatedModules: true, ...options },
      include: [],
      files: files.map(({ path }) => path),
    }),
  );
  const { hasFailed, output } = await tsc(project);
  const faults = new Map<string, string[]>();
  // The further lines of a message are indented.
  for (const message of output.split(/\r?\n(?! )/).filter(Boolean)) {
    const [, file, line, text] = /^(.+?\.[cm]?ts)\((\d+),\d+\): (.*)$/s.exec(message) ?? [];
    if (!file) throw new Error(`tsc could not check the snippets:\n${output}`);
    const path = resolve(ROOT, file);
    const snippet = files.find((each) => each.path === path);
    const where = snippet ? `${nameOf(snippet)}:${pageLine(snippet, Number(line) - 1)}` : `${path}:${line!}`;
    faults.set(path, [...(faults.get(path) ?? []), `${where} ${text!}`]);
  }
  if (hasFailed && faults.size === 0) throw new Error('tsc has failed without a message.');
  return faults;
}

function tsc(project: string): Promise<{ hasFailed: boolean; output: string }> {
  const parameters = [TSC, '-p', project, '--pretty', 'false', '--singleThreaded'];
  return new Promise((done) => {
    execFile(process.execPath, parameters, { cwd: ROOT }, (error, stdout, stderr) =>
      done({ hasFailed: error !== null, output: stdout + stderr }),
    );
  });
}
