import { showValue } from '../../errors/show-value.js';
import { loggerOf } from '../../logging/line-logger.js';
import { Throttle } from '../../logging/throttle.js';
import { type Row, type Statement } from '../sql-client.js';
import { StoreError } from '../store-fault.js';

/** Sends a question the way that the texts are about to go: a caller inside a transaction may get no second connection. */
export type Ask = (statement: Statement, parameters: readonly unknown[]) => Promise<Row[]>;

/** What a handler has to say: a settlement, a progress report (`value`), a late outcome. All but `error` are JSON text. */
interface Said {
  readonly error?: string;
  readonly result?: string;
  readonly progress?: string;
  readonly value?: string;
}

/** The texts of one job or schedule, by the names that the caller gave them. */
type Fields = Readonly<Record<string, string | undefined>>;

const SAID = ['error', 'result', 'progress', 'value'] as const;
const BEYOND_ASCII = /\P{ASCII}/gu;
const UNTRANSLATABLE = '22P05';

/** To look through so many, again and again, costs more than to ask for the encoding once. */
const MANY_TEXTS = 2_000;

/**
 * What a database that is not UTF-8 can hold. The server refuses a whole statement for one character, so texts are looked at before they
 * are sent: what a handler says is cleaned, since its outcome must be kept; what a caller gives is refused, and never changed.
 *
 * The server is asked for its encoding with the first text beyond ASCII and, unless that holds everything, once about each character.
 */
export class DatabaseEncoding {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #lacks = new Map<string, boolean>();
  #name: string | undefined;
  readonly #once = new Throttle();

  /** @param schema - quoted. */
  constructor(private readonly schema: string) {}

  /** Known to. SQL_ASCII keeps the bytes as they come. */
  get holdsAll(): boolean {
    return this.#name === 'UTF8' || this.#name === 'SQL_ASCII';
  }

  /** The same, with `\u{141}` for a character that cannot be stored: a reader loses nothing, and keys of objects stay apart. */
  async clean<T extends Said>(all: readonly T[], ask: Ask): Promise<readonly T[]> {
    if (this.holdsAll || all.every(saysNothing)) return all;
    const lacking = await this.#lacking(
      all.flatMap((said) => SAID.map((field) => said[field])),
      ask,
    );
    const [first] = lacking;
    if (first === undefined) return all;
    this.#tell(first);
    return all.map((said) => {
      const cleaned: Partial<Record<keyof Said, string>> = {};
      for (const field of SAID) {
        const escape = field === 'error' ? '\\u' : '\\\\u';
        const text = said[field]?.replace(BEYOND_ASCII, (one) =>
          lacking.has(one) ? `${escape}{${hexOf(one)}}` : one,
        );
        if (text !== undefined) cleaned[field] = text;
      }
      return { ...said, ...cleaned };
    });
  }

  /** @throws StoreError (`bad_row`) that names field and character. A transaction of the caller stays usable. */
  async require<T>(
    all: readonly T[],
    textsOf: (one: T) => [owner: string, fields: Fields],
    ask: Ask,
  ): Promise<void> {
    if (this.holdsAll) return;
    const given = all.map(textsOf);
    const [first] = await this.#lacking(
      given.flatMap(([, fields]) => Object.values(fields)),
      ask,
    );
    if (first === undefined) return;
    for (const [owner, fields] of given) {
      const field = Object.keys(fields).find((name) => fields[name]?.includes(first));
      if (field === undefined) continue;
      throw new StoreError(
        'bad_row',
        `STORE_FAULT: ${owner}: ${field} holds ${this.#describe(first)}; ` +
          'encode the text (encodeURIComponent), or use a database in UTF8',
        UNTRANSLATABLE,
      );
    }
  }

  async #lacking(texts: readonly (string | undefined)[], ask: Ask): Promise<ReadonlySet<string>> {
    const worthAsking = this.#name === undefined && texts.length >= MANY_TEXTS;
    if (!worthAsking && !texts.some((text) => text !== undefined && text.search(BEYOND_ASCII) >= 0))
      return new Set();
    if (this.#name === undefined) {
      const [row] = await ask({ text: `select current_setting('server_encoding') as name` }, []);
      this.#name = row?.['name'] as string;
    }
    if (this.holdsAll) return new Set();
    const used = new Set<string>();
    for (const text of texts) for (const one of text?.match(BEYOND_ASCII) ?? []) used.add(one);
    const unknown = [...used].filter((one) => !this.#lacks.has(one));
    if (unknown.length > 0) {
      const text = `select code::text from ${this.schema}.unstorable_points($1::int[]) as code`;
      const rows = await ask({ text }, [unknown.map((one) => one.codePointAt(0))]);
      for (const one of unknown) this.#lacks.set(one, false);
      for (const { code } of rows) this.#lacks.set(String.fromCodePoint(Number(code)), true);
    }
    return new Set([...used].filter((one) => this.#lacks.get(one)));
  }

  #describe(character: string): string {
    const point = `U+${hexOf(character).padStart(4, '0')}`;
    return `${showValue(character)} (${point}), which the database's encoding ${this.#name ?? ''} cannot store`;
  }

  #tell(character: string): void {
    if (!this.#once.allows()) return;
    DatabaseEncoding.#logger.warn(
      `A result, an error or a progress report holds ${this.#describe(character)}. Such characters are written like ` +
        `\\u{${hexOf(character)}}; a database in UTF8 keeps them (said once)`,
    );
  }
}

function hexOf(character: string): string {
  return (character.codePointAt(0) ?? 0).toString(16).toUpperCase();
}

function saysNothing(said: Said): boolean {
  for (const field of SAID) if (said[field] !== undefined) return false;
  return true;
}
