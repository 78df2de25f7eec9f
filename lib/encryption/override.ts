/** Replaces some members of a store's part, for the wrappers in this folder. */

/**
 * Returns an object that has the given members, and forwards everything else to `part`. A subclass or a copy would not
 * work, because a store's methods may use private fields, and later releases may add methods.
 */
export function override<Part extends object>(part: Part, members: Partial<Part>): Part {
  return new Proxy(Object.create(part) as Part, {
    get(_, key): unknown {
      if (Object.hasOwn(members, key)) return Reflect.get(members, key);
      const member: unknown = Reflect.get(part, key);
      return typeof member === 'function' && key !== 'constructor' ? member.bind(part) : member;
    },
  });
}
