import { readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { readPage, ROOT } from './markdown.js';

const LIB = join(ROOT, 'lib');
const page = readPage('docs/architecture.md');
const source = (file: string): string => readFileSync(join(LIB, file), 'utf8');
const found = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, one]) => one!);

/** The rooms of the picture, top layer first. */
const layers = page.split(/^├─+┤$/m).map((layer) => found(layer, /^│ ([\w-]+)\//gm));
const roomOf = (file: string): string => file.split('/')[0]!;
const depthOf = (file: string): number => layers.findIndex((rooms) => rooms.includes(roomOf(file)));

/** What each file imports: values, types, and on demand. */
const imports = new Map(
  readdirSync(LIB, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts'))
    .map((file) => file.replaceAll('\\', '/'))
    .map((file) => [
      file,
      found(source(file), /^(?! *\*).*(?:from |import\()'(\.[^']*)\.js'/gm).map((to) =>
        posix.join(file, '..', `${to}.ts`),
      ),
    ]),
);

function circlesIn(graph: ReadonlyMap<string, readonly string[]>): string[] {
  const seen = new Set<string>();
  const walk = (file: string, way: readonly string[]): string[] => {
    if (way.includes(file)) return [[...way.slice(way.indexOf(file)), file].join(' → ')];
    if (seen.has(file)) return [];
    seen.add(file);
    return (graph.get(file) ?? []).flatMap((next) => walk(next, [...way, file]));
  };
  return [...graph.keys()].flatMap((file) => walk(file, []));
}

describe('docs/architecture.md', () => {
  it('draws everything that lib holds beside index.ts', () => {
    const held = readdirSync(LIB).filter((name) => !name.startsWith('.'));
    expect([...layers.flat(), 'index.ts'].sort()).toEqual(held.sort());
  });

  it('draws each room above those that it imports', () => {
    const mayImport = (file: string, to: string): boolean =>
      to === 'index.ts'
        ? depthOf(file) < depthOf('module/')
        : roomOf(to) === roomOf(file) || depthOf(to) > depthOf(file);
    const wrong = [...imports].flatMap(([file, all]) =>
      all.filter((to) => !mayImport(file, to)).map((to) => `${file} → ${to}`),
    );
    expect(imports.get('worker/claimer.ts')).toContain('timing/loop.ts');
    expect(wrong).toEqual([]);
  });

  it('is right that no file imports its importer', () => {
    expect(circlesIn(imports)).toEqual([]);
    expect(circlesIn(new Map([...imports, ['timing/loop.ts', ['worker/claimer.ts']]]))).not.toEqual([]);
  });

  it('names files that exist, and in its tables what they contain', () => {
    expect(found(page, /`(?!test\/)([\w/.-]+\.ts)`/g).filter((file) => !imports.has(file))).toEqual([]);
    const rows = [...page.matchAll(/\| `([\w/.-]+\.ts)` +\|([^|]*)\|/g)];
    expect(rows.length).toBeGreaterThan(20);
    const missing = rows.flatMap(([, file, cell]) =>
      found(cell!, /`(\w+)`/g)
        .filter((name) => !new RegExp(`\\b${name}\\b`).test(source(file!)))
        .map((name) => `${file!}: ${name}`),
    );
    expect(missing).toEqual([]);
  });
});
