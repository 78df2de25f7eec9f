/** Returns a stand-in for a part that a test does not use. Reading any member throws, so a use cannot pass unnoticed. */
export function unexpected<Part extends object>(name: string): Part {
  return new Proxy({} as Part, {
    get(_, key) {
      throw new Error(`This test does not expect a use of ${name}.${String(key)}.`);
    },
  });
}
