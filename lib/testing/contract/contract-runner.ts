/** Finds the test runner for the contract suites. It reads globals, so that the package depends on no test runner. */

/** The functions that the contract suites need. Jest, and Vitest with `globals: true`, put them on `globalThis`. */
export interface ContractRunner {
  readonly describe: (name: string, body: () => void) => void;
  readonly it: (name: string, body: () => Promise<void>) => void;
  readonly beforeAll: (body: () => Promise<void>) => void;
  readonly afterAll: (body: () => Promise<void>) => void;
  readonly expect: (actual: unknown) => ContractExpectation;
}

export interface ContractExpectation {
  toBe(expected: unknown): void;
  toEqual(expected: unknown): void;
  toMatchObject(expected: object): void;
}

/** Returns the runner of the current test file. Throws a `TypeError` if one of its globals is missing. */
export function contractRunner(): ContractRunner {
  const runner = globalThis as unknown as Partial<ContractRunner>;
  for (const name of ['describe', 'it', 'beforeAll', 'afterAll', 'expect'] as const) {
    if (typeof runner[name] !== 'function') {
      throw new TypeError(
        `A contract suite needs the global function "${name}" of a test runner. ` +
          'Run the suite in Jest, or in Vitest with globals: true.',
      );
    }
  }
  return runner as ContractRunner;
}

/** Creates a suite's subject before the first test, and closes it after the last. Returns a function that reads it. */
export function useSubject<Subject extends { close(): Promise<void> }>(
  runner: ContractRunner,
  create: () => Promise<Subject>,
): () => Subject {
  let subject: Subject | undefined;
  runner.beforeAll(async () => {
    subject = await create();
  });
  runner.afterAll(async () => {
    await subject?.close();
  });
  return () => {
    if (!subject)
      throw new Error('This test cannot run, because the create function of the contract suite failed.');
    return subject;
  };
}
