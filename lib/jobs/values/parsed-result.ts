/**
 * Holds a stored result in parsed form, and gives each reader its own copy. `RecordCache` keeps results like this, because
 * a copy shares the strings, so a long text costs a replay nothing. The parsed value never leaves this file, so a
 * handler that changes its copy cannot change what the next replay gets.
 */
import { guardGaps } from './gap-guards.js';
import { gapsIn } from './gaps.js';

/** Upper estimates of what V8 needs for an object or an array, and for each of its members. */
const CONTAINER_BYTES = 64;
const MEMBER_BYTES = 32;
/** Copying is recursive. Only an older release can have stored a deeper result. */
const MAX_DEPTH = 1_000;

export class ParsedResult {
  /** The estimated size in the heap. Infinity if the result is too deep to be copied. */
  readonly bytes: number;
  readonly #parsed: unknown;
  readonly #gaps: string | undefined;

  constructor(text: string) {
    this.#parsed = JSON.parse(text);
    this.#gaps = gapsIn(text);
    this.bytes = CONTAINER_BYTES + heapBytesOf(this.#parsed, 0) + textBytesOf(this.#gaps);
  }

  /** Returns the same value as `readResult` for the stored text. */
  read(owner: () => string): unknown {
    const parsed = this.#parsed;
    return guardGaps(isContainer(parsed) ? copyOf(parsed) : parsed, this.#gaps, owner);
  }
}

/** V8 needs two bytes for each character, unless a string has only those of Latin-1. */
export function textBytesOf(text = ''): number {
  return /[\u0100-\uffff]/.test(text) ? 2 * text.length : text.length;
}

function isContainer(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}

/** The spread defines a field named `__proto__` as an own field, so the assignment cannot set the prototype. */
function copyOf(value: object): object {
  if (Array.isArray(value)) return value.map((item: unknown) => (isContainer(item) ? copyOf(item) : item));
  const copy: Record<string, unknown> = { ...value };
  for (const key in copy) {
    const field = copy[key];
    if (isContainer(field) && Object.hasOwn(copy, key)) copy[key] = copyOf(field);
  }
  return copy;
}

function heapBytesOf(value: unknown, depth: number): number {
  if (typeof value === 'string') return textBytesOf(value);
  if (!isContainer(value)) return 0;
  if (depth > MAX_DEPTH) return Infinity;
  let bytes = CONTAINER_BYTES;
  if (!Array.isArray(value)) for (const key of Object.keys(value)) bytes += textBytesOf(key);
  for (const member of Object.values(value)) bytes += MEMBER_BYTES + heapBytesOf(member, depth + 1);
  return bytes;
}
