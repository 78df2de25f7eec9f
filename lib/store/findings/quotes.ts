/**
 * Keeps track of the errors and queries that the sentences of `explain` and `diagnose` quote, so that `Operator` can
 * redact or hide exactly those values. A rule must put each such value into its sentence with `quote`. The sentence is
 * then a draft, and must pass `finished` before anybody sees it.
 */
import { firstLine } from './words.js';

export interface Quote {
  /** The whole value, because the app's `redact` hook may need more than the quoted part to recognize a secret. */
  readonly value: string;
  /** The part of the value that the sentence shows. */
  readonly text: string;
  readonly kind: 'error' | 'query';
}

/** An explanation or a finding. */
export interface Statement {
  readonly sentence: string;
  readonly data?: Readonly<Record<string, unknown>>;
}

/** No text of a user can imitate a quote, because sentences and JSON both escape the character NUL. */
const QUOTE = /\0(.*?)\0/gs;

const drafts = new WeakMap<Statement, string>();

export function quote(value: string, text = firstLine(value), kind: Quote['kind'] = 'error'): string {
  return `\0${JSON.stringify({ value, text, kind } satisfies Quote)}\0`;
}

export const errorSuffix = ({ error }: { readonly error?: string | undefined }): string =>
  error ? ` (${quote(error)})` : '';

/** Returns a copy with a readable sentence. `sentenceWith` needs this very object. */
export function finished<T extends Statement>(draft: T): T {
  const statement = { ...draft, sentence: sentenceWith(draft, ({ text }) => text) };
  drafts.set(statement, draft.sentence);
  return statement;
}

/** Returns the sentence with the text that `show` chooses for each quoted value. */
export function sentenceWith(statement: Statement, show: (quote: Quote) => string): string {
  const draft = drafts.get(statement) ?? statement.sentence;
  const marked = draft.includes('\0') ? draft : withQuotesOfData(statement);
  return marked.replace(QUOTE, (_, json: string) => show(JSON.parse(json) as Quote));
}

/** A custom store writes its findings without `quote`, and lists the quoted value in `data`. */
function withQuotesOfData({ sentence, data = {} }: Statement): string {
  const value = data['query'] ?? data['error'] ?? data['fault'];
  if (typeof value !== 'string') return sentence;
  const text = sentence.includes(value) ? value : firstLine(value);
  const kind = value === data['query'] ? 'query' : 'error';
  return text ? sentence.replaceAll(text, () => quote(value, text, kind)) : sentence;
}
