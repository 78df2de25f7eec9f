/** Has what the generators of `docs/schema.sql` and `docs/mongodb-schema.md` share: their comments, and the check of their files. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../../..');

/** Says what a table, view or collection is for. `parts` explains its columns and indexes, by their names. */
export interface Comment {
  readonly about: string;
  readonly parts?: Readonly<Record<string, string>>;
}

/** The comments by heading and name, in the order of the generated file. */
export type Sections = Readonly<Record<string, Readonly<Record<string, Comment>>>>;

export function namesOf(sections: Sections): string[] {
  return Object.values(sections).flatMap((comments) =>
    Object.entries(comments).flatMap(([name, { parts = {} }]) => [
      name,
      ...Object.keys(parts).map((part) => `${name}.${part}`),
    ]),
  );
}

/** Throws if one of the `required` names has no comment, or if a comment is about a name that is neither required nor `optional`. */
export function checkComments(
  file: string,
  commented: readonly string[],
  required: readonly string[],
  optional: readonly string[] = [],
): void {
  const path = `test/support/schema/${file}`;
  const problems = [
    ...required
      .filter((name) => !commented.includes(name))
      .map((name) => `"${name}" has no comment. Say in ${path} what it is for.`),
    ...commented
      .filter((name) => !required.includes(name) && !optional.includes(name))
      .map((name) => `"${name}" has a comment, but does not exist. Remove the comment from ${path}.`),
  ];
  if (problems.length > 0) throw new Error([...problems, 'Then run "npm run docs:schema".'].join('\n'));
}

export function readSchemaFile(path: string): string {
  return existsSync(join(ROOT, path)) ? readFileSync(join(ROOT, path), 'utf8').replaceAll('\r\n', '\n') : '';
}

/** Writes the file if `npm run docs:schema` is running. Otherwise, throws if the file is stale. */
export function checkSchemaFile(path: string, text: string, normalize = (same: string) => same): void {
  if (process.env['RATCHET_WRITE_SCHEMA']) writeFileSync(join(ROOT, path), text);
  const [stored, current] = [normalize(readSchemaFile(path)).split('\n'), normalize(text).split('\n')];
  if (stored.join('\n') === current.join('\n')) return;
  const line = current.find((each, index) => each !== stored[index]) ?? '';
  throw new Error(
    `${path} is stale. Run "npm run docs:schema". The first line that differs must be:\n${line}`,
  );
}
