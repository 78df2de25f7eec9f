/** Registers a contract suite with a stand-in for the test runner, so that a spec can list its cases and run some of them. */

export type CollectedCases = ReadonlyMap<string, () => Promise<void>>;

/** Returns the cases by their titles, each of which follows the titles of its groups. The hooks of the suite are dropped. */
export function collectCases(register: () => void): CollectedCases {
  const cases = new Map<string, () => Promise<void>>();
  const groups: string[] = [];
  const standIn = {
    describe(name: string, body: () => void) {
      groups.push(name);
      body();
      groups.pop();
    },
    it: (name: string, body: () => Promise<void>) => cases.set([...groups.slice(1), name].join(' > '), body),
    beforeAll: () => undefined,
    afterAll: () => undefined,
  };
  withGlobals(standIn, register);
  return cases;
}

function withGlobals(standIn: object, register: () => void): void {
  const real = Object.fromEntries(
    Object.keys(standIn).map((name) => [name, Reflect.get(globalThis, name) as unknown]),
  );
  Object.assign(globalThis, standIn);
  try {
    register();
  } finally {
    Object.assign(globalThis, real);
  }
}
