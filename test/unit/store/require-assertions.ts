/** Makes a contract case fail if it passes without an assertion, as a case for a missing part could. */
import { beforeEach, expect } from '@jest/globals';

/** These cases only require that nothing throws or hangs. */
const WITHOUT_ASSERTIONS =
  /coordinator .*(listeners can be unregistered twice|resolves when it is called twice)/;

export function requireAssertions(): void {
  beforeEach(() => {
    if (!WITHOUT_ASSERTIONS.test(expect.getState().currentTestName ?? '')) expect.hasAssertions();
  });
}
