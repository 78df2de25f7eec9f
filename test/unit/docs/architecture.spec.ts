import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { readPage, ROOT } from './markdown.js';

const LIB = join(ROOT, 'lib');
const page = readPage('docs/architecture.md');
const source = (file: string): string =>
  readFileSync(join(file.startsWith('test/') ? ROOT : LIB, file), 'utf8');
const found = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, one]) => one!);

/** The folders of the picture, top layer first. */
const layers = page.split(/^├─+┤$/m).map((layer) => found(layer, /^│ ([\w/-]+)\/ /gm));
const folderOf = (file: string): string => /^(stores\/)?[^/]+/.exec(file)![0];
const depthOf = (file: string): number => layers.findIndex((folders) => folders.includes(folderOf(file)));
/** The imports that the page lists below its picture. */
const WITHIN_A_LAYER = ['cli → dashboard', 'schedules → cluster', 'support → errors'];
const OF_A_STORE = [
  'nest → stores/postgres',
  'nest → stores/mongodb',
  'index.ts → stores/postgres',
  'testing → stores/memory',
];

function mayImport(file: string, to: string): boolean {
  const arrow = `${folderOf(file)} → ${folderOf(to)}`;
  if (folderOf(to) === folderOf(file)) return true;
  if (to === 'index.ts') return depthOf(file) < depthOf('nest/');
  if (to.startsWith('stores/')) return OF_A_STORE.includes(arrow);
  return depthOf(to) > depthOf(file) || WITHIN_A_LAYER.includes(arrow);
}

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
    const held = new Set([...imports.keys()].map(folderOf));
    expect([...layers.flat(), 'index.ts'].sort()).toEqual([...held].sort());
  });

  it('draws each folder above those that it imports, and the stores as leaves', () => {
    const wrong = [...imports].flatMap(([file, all]) =>
      all.filter((to) => !mayImport(file, to)).map((to) => `${file} → ${to}`),
    );
    expect(imports.get('worker/claiming/claimer.ts')).toContain('support/timing/loop.ts');
    expect(mayImport('admin/operator/operator.ts', 'stores/postgres/session.ts')).toBe(false);
    expect(wrong).toEqual([]);
  });

  it('lists each folder of the worker before those that it imports', () => {
    const listed = found(/imports only those after it:([^.]*)\./.exec(page)![1]!, /`(\w+)\/`/g);
    // The worker's own files have no folder, and come first.
    const order = [undefined, ...listed];
    const partOf = (file: string): string | undefined => /^worker\/(\w+)\//.exec(file)?.[1];
    const isInWorker = (file: string): boolean => folderOf(file) === 'worker';
    const files = [...imports.keys()].filter(isInWorker);
    expect(new Set(files.map(partOf))).toEqual(new Set(order));
    const upward = files.flatMap((file) =>
      imports
        .get(file)!
        .filter((to) => isInWorker(to) && order.indexOf(partOf(to)) < order.indexOf(partOf(file)))
        .map((to) => `${file} → ${to}`),
    );
    expect(upward).toEqual([]);
  });

  it('is right that no file imports its importer', () => {
    expect(circlesIn(imports)).toEqual([]);
    expect(
      circlesIn(new Map([...imports, ['support/timing/loop.ts', ['worker/claiming/claimer.ts']]])),
    ).not.toEqual([]);
  });

  it('names files that exist, and in its tables what they contain', () => {
    expect(found(page, /`(?!test\/)([\w/.-]+\.ts)`/g).filter((file) => !imports.has(file))).toEqual([]);
    expect(found(page, /`(test\/[\w/.-]+)`/g).filter((file) => !existsSync(join(ROOT, file)))).toEqual([]);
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
