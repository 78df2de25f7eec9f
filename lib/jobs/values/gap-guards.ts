/**
 * Applies the gaps of a stored result to its parsed JSON, so that each member gives its true value or throws when it is
 * read. Every reader of the result of a step or a job calls this file.
 *
 * Only a read by name may throw. So a guard is not enumerable, and code that copies, compares, logs or awaits the result
 * does not meet it.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { type Gap, type GapList, gapsIn, type Loss } from './gaps.js';

const RETURN_DATA = 'Return the value that you need as a field of a plain object.';

export const LOSS_REASONS: Readonly<Record<Loss, { readonly is: string; readonly fix: string }>> = {
  hidden: { is: 'is a getter, a method or another member that JSON leaves out', fix: RETURN_DATA },
  function: { is: 'is a function or a symbol', fix: RETURN_DATA },
  circular: {
    is: 'refers to an object that contains it',
    fix: 'Read that object directly, or return its id.',
  },
  threw: { is: 'has a getter or a toJSON method that threw an error', fix: RETURN_DATA },
  promise: { is: 'is a promise or an Observable', fix: 'Await it, and return its value.' },
  mongo: { is: 'is a cursor, query or client of MongoDB', fix: 'Read the documents, and return them.' },
  depth: { is: 'is nested deeper than 1000 levels', fix: 'Return a flatter value.' },
  key: { is: 'has a name with a NUL character or half of a surrogate pair', fix: 'Rename it.' },
  size: {
    is: 'is part of a result that is larger than limits.resultBytes',
    fix: 'Store the data elsewhere, and return its id.',
  },
};

/** The names that `await`, `JSON.stringify` and loggers read on any object. They never get a guard. */
export const PROBED_NAMES: ReadonlySet<string> = new Set(['then', 'toJSON', 'constructor', '__proto__']);

/** The further names by which Node and test libraries find out what kind of object they have. */
const KIND_PROBES = /^(\$\$|@@|_isMockFunction$|asymmetricMatch$|nodeType$|tagName$|hasAttribute$|href$)/;

const guardGetters = new WeakSet<object>();
const standIns = new WeakSet<object>();

/**
 * Parses the stored text of a result, and applies its gaps.
 *
 * @param owner - Names whose result this is, such as `step "invoice"`.
 */
export function readResult(text: string | undefined, owner: () => string): unknown {
  return text === undefined ? undefined : guardGaps(JSON.parse(text), gapsIn(text), owner);
}

/** Applies the JSON of a `GapList` to a parsed result. This changes `parsed`, so each reader needs its own copy. */
export function guardGaps(
  parsed: unknown,
  gaps: string | undefined,
  owner: () => string,
  root = 'result',
): unknown {
  if (gaps === undefined) return parsed;
  const list = JSON.parse(gaps) as GapList;
  return new Guards(list, owner()).apply(parsed, list.length - 1, root);
}

/** Returns the descriptor of a member that throws when it is read. The member can be assigned like a field. */
export function guardOf(name: string, errorOf: () => Error): PropertyDescriptor {
  const get = (): never => {
    throw errorOf();
  };
  guardGetters.add(get);
  return {
    configurable: true,
    enumerable: false,
    get,
    set(this: object, value: unknown) {
      Object.defineProperty(this, name, { value, configurable: true, enumerable: true, writable: true });
    },
  };
}

/** Works like `guardOf` for a getter that stays readable here, but that the stored form must not silently lack. */
export function readableGuardOf(get: () => unknown): PropertyDescriptor {
  guardGetters.add(get);
  return { configurable: true, enumerable: false, get };
}

/** True if the member only stands for one that was not stored, so that it holds no data. */
export function isGuard(owner: object, name: PropertyKey): boolean {
  // oxlint-disable-next-line typescript/unbound-method -- the getter is only compared
  const getter = Reflect.getOwnPropertyDescriptor(owner, name)?.get;
  return getter !== undefined && guardGetters.has(getter);
}

export function isStandIn(value: object): boolean {
  return standIns.has(value);
}

type Members = Record<string | number, unknown>;

class Guards {
  /** The items of an array share their guards, which lets the engine give them one shape. */
  readonly #guards = new Map<string, PropertyDescriptor>();

  constructor(
    private readonly list: GapList,
    private readonly owner: string,
  ) {}

  /** Returns the value that the reader gets for `stored`. In `path`, `[]` stands for any index. */
  apply(stored: unknown, gapIndex: number, path: string): unknown {
    const { lost, is, characters, hidden, fields = [], items = [] } = this.list[gapIndex] as Gap;
    if (lost) return this.#standIn(path, lost);
    if (is) return is === 'Invalid Date' ? is : Number(is);
    if (typeof stored === 'string') return withCharacters(stored, characters);
    if (typeof stored !== 'object' || stored === null) return stored;
    const members = stored as Members;
    for (const [first, last, index] of items) {
      for (let at = first; at <= last && at in members; at++)
        members[at] = this.apply(members[at], index, `${path}[]`);
    }
    for (const [name, index] of fields) {
      const loss = (this.list[index] as Gap).lost;
      if (loss) this.#guard(stored, path, name, loss);
      else if (Object.hasOwn(stored, name))
        members[name] = this.apply(members[name], index, `${path}.${name}`);
    }
    for (const name of hidden === undefined ? [] : (this.list[hidden] as readonly string[])) {
      if (!Object.hasOwn(stored, name)) this.#guard(stored, path, name, 'hidden');
    }
    return stored;
  }

  #guard(owner: object, path: string, name: string, loss: Loss): void {
    if (PROBED_NAMES.has(name)) return;
    const key = `${loss} ${path}\0${name}`;
    const guard = this.#guards.get(key) ?? guardOf(name, () => this.#errorOf(`${path}.${name}`, loss));
    this.#guards.set(key, guard);
    Object.defineProperty(owner, name, guard);
  }

  /**
   * Returns an empty object that throws when it is used. It replaces a lost value that cannot have a guard: the whole
   * result, or an item of an array, which every loop and every copy reads.
   */
  #standIn(path: string, loss: Loss): object {
    const standIn = new Proxy(
      {},
      {
        get: (target, name) => {
          const isProbe = typeof name === 'symbol' || PROBED_NAMES.has(name) || KIND_PROBES.test(name);
          if (isProbe) return Reflect.get(target, name) as unknown;
          throw this.#errorOf(path, loss);
        },
      },
    );
    standIns.add(standIn);
    return standIn;
  }

  #errorOf(path: string, loss: Loss): Error {
    const { is, fix } = LOSS_REASONS[loss];
    return ratchetError('VALUE_NOT_STORED', this.owner, path.slice(0, 300), is, fix);
  }
}

/** Puts back the NUL characters that were removed from a string, and the surrogates that were replaced. */
function withCharacters(stored: string, characters: Gap['characters'] = []): string {
  let text = '';
  let readLength = 0;
  for (const [index, code] of characters) {
    const end = readLength + index - text.length;
    text += stored.slice(readLength, end) + String.fromCharCode(code);
    readLength = code === 0 ? end : end + 1;
  }
  return text + stored.slice(readLength);
}
