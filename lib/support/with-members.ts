/**
 * Wraps an object so that some of its members are replaced. The wrappers of the store and of the app's database clients
 * call this. A subclass or a copy would not work, because the methods may use private fields, and a custom store may
 * have methods of its own.
 */

/**
 * Returns an object that has the given members, and forwards everything else to `original`. An assignment to the result,
 * such as a test's spy, does not change `original`.
 *
 * @param sharesState - Lets assignments and calls of the result reach `original`. A database client needs this, because
 * its library keeps state in the client's fields.
 */
export function withMembers<T extends object>(
  original: T,
  members: Partial<T>,
  { sharesState = false } = {},
): T {
  const own = sharesState
    ? members
    : (Object.create(original, Object.getOwnPropertyDescriptors(members)) as T);
  return new Proxy(sharesState ? original : (own as T), {
    get(_, key): unknown {
      if (Object.hasOwn(own, key)) return Reflect.get(own, key);
      const member: unknown = Reflect.get(original, key);
      return typeof member === 'function' && key !== 'constructor' ? member.bind(original) : member;
    },
  });
}

/**
 * Names every member of `T`, even the optional ones, with its replacement or with the reason why it needs none. A new
 * member of `T` therefore does not compile until it is listed.
 */
export type Treatments<T, Reason extends string> = { readonly [Key in keyof Required<T>]: T[Key] | Reason };

/** Works like `withMembers`, and forwards the members for which `treatments` gives a reason. */
export function withTreatments<T extends object>(original: T, treatments: NoInfer<Treatments<T, string>>): T {
  const replaced = Object.entries(treatments).filter(([, treatment]) => typeof treatment !== 'string');
  return withMembers(original, Object.fromEntries(replaced) as Partial<T>);
}
