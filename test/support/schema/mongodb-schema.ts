/**
 * Generates `docs/mongodb-schema.md`. `test/smoke/schema-files.spec.ts` passes the store's own list of collections, so the
 * generator needs no server. `test/mongodb/every-version/schema-file.spec.ts` passes what a server holds.
 */
import type { IndexDescription } from 'mongodb';
import type { CollectionPlan } from '../../../lib/stores/mongodb/0001-collections.js';
import { MIGRATIONS } from '../../../lib/stores/mongodb/migrations.js';
import { SECTIONS } from './mongodb-comments.js';
import { checkComments, type Comment, namesOf } from './schema-file.js';

const HEADER = `# The MongoDB schema

These are the collections and indexes of the [MongoDB store](mongodb.md) after migration ${MIGRATIONS.length}. \`npm run docs:schema\` generates this page, so do not edit it.
[schema.sql](schema.sql) shows the same for PostgreSQL.

- Each name begins with the module option \`schema\`, as in \`ratchet.job\`.
- Every collection also has the index \`_id_\`.
- The keys of an index are ascending, unless the table gives directions.
- An index with a filter is partial: it only holds the documents that match. "Has \`x\`" stands for \`x: { $exists: true }\`.
- The format may change in any release. Do not write to these collections yourself.`;

export function renderMongoSchema(plans: Readonly<Record<string, CollectionPlan>>): string {
  const names = Object.entries(plans).flatMap(([name, { indexes = [] }]) => [
    name,
    ...indexes.map((index) => `${name}.${index.name!}`),
  ]);
  checkComments('mongodb-comments.ts', namesOf(SECTIONS), names);
  const sections = Object.entries(SECTIONS).flatMap(([title, comments]) => [
    `## ${title}`,
    ...Object.entries(comments).flatMap(([name, comment]) => renderCollection(name, plans[name]!, comment)),
  ]);
  return `${[HEADER, ...sections].join('\n\n')}\n`;
}

function renderCollection(name: string, plan: CollectionPlan, { about, parts = {} }: Comment): string[] {
  const rows = Object.entries(parts).map(([indexName, purpose]) => {
    const index = plan.indexes!.find((each) => each.name === indexName)!;
    return `| ${[`\`${indexName}\``, ...cellsOf(index), purpose].join(' | ')} |`;
  });
  const table = ['| Index | Keys | Filter | Options | Purpose |', '| --- | --- | --- | --- | --- |', ...rows];
  const options = codeOf(plan.options ?? {});
  return [
    `### \`${name}\``,
    options ? `${about} Options: ${options}.` : about,
    ...(rows.length > 0 ? [table.join('\n')] : []),
  ];
}

function cellsOf({ key, partialFilterExpression: filter = {}, ...options }: IndexDescription): string[] {
  const [field = ''] = Object.keys(filter);
  const isPresence = codeOf(filter) === codeOf({ [field]: { $exists: true } });
  const isAscending = Object.values(key).every((direction) => direction === 1);
  return [
    isAscending ? `\`${Object.keys(key).join(', ')}\`` : codeOf(key),
    isPresence ? `Has \`${field}\`` : codeOf(filter),
    codeOf({ ...options, name: undefined }),
  ];
}

/** Returns the fields of an object as inline code in the syntax of `mongosh`, or an empty string if the object is empty. */
function codeOf(value: object): string {
  const fields = JSON.stringify(value, null, 1).replaceAll(/\n */g, ' ').slice(1, -1).trim();
  return fields && `\`${fields.replaceAll(/"([\w$]+)":/g, '$1:')}\``;
}
