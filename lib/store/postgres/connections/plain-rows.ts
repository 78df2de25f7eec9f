/** Rows as the server sent them, whatever the application has done to the `pg` that it shares with us. */
import pg from 'pg';
import { type Row } from '../../sql-client.js';

const number = (text: string): number => Number(text);

/** A PostgreSQL `text[]` literal as strings. */
function textArray(text: string): string[] {
  const parser = pg.types.arrayParser as unknown as {
    create(source: string, transform: (item: string) => string): { parse(): string[] };
  };
  return parser.create(text, (item) => item).parse();
}

const PARSERS: Readonly<Record<number, (text: string) => unknown>> = {
  16: (text) => text === 't',
  21: number,
  23: number,
  26: number,
  700: number,
  701: number,
  1009: textArray,
  2951: textArray,
};

const JSON_TYPES = new Set([114, 3802]);

/**
 * The type parsers of our own connections: an application may have changed pg's global ones (int8 as number, timestamps
 * as text), which must not change what the engine reads. bigint, uuid and timestamps stay text, and JSON until {@link plainRows}.
 */
export const plainTypes = {
  getTypeParser(oid: number) {
    return PARSERS[oid] ?? String;
  },
};

/** The rows of one of our own connections. JSON is parsed only here, out of the reach of a patch that renames keys at every depth. */
export function plainRows(result: pg.QueryResult<Row>): Row[] {
  // A text of several statements (a migration) is answered with a list of results, which nobody reads.
  if (Array.isArray(result)) return [];
  const rows = withPlainNames(result.rows);
  for (const field of result.fields) {
    if (!JSON_TYPES.has(field.dataTypeID)) continue;
    const name = plainName(field.name);
    for (const row of rows) {
      const text = row[name];
      if (typeof text === 'string') row[name] = JSON.parse(text);
    }
  }
  return rows;
}

/** Applications patch `pg` to answer `claimSeq` for `claim_seq`. No column of ours has a capital, so that can be undone. */
export function withPlainNames(rows: Row[]): Row[] {
  const given = Object.keys(rows[0] ?? {});
  if (!given.some((name) => /[A-Z]/.test(name))) return rows;
  const names = given.map((name) => [name, plainName(name)] as const);
  return rows.map((row) => Object.fromEntries(names.map(([name, plain]) => [plain, row[name]])));
}

function plainName(name: string): string {
  return name.replace(/(?<=[a-z\d])(?=[A-Z])/g, '_').toLowerCase();
}
