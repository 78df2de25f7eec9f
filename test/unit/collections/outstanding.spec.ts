import { Outstanding } from '../../../lib/support/collections/renewed-map.js';

describe('Outstanding', () => {
  it('keeps a promise until it has settled, while many other promises are added and settle', async () => {
    const outstanding = new Outstanding();
    let end = (): void => undefined;
    const slow = outstanding.add(new Promise<void>((resolve) => (end = resolve)));
    for (let n = 0; n < 500; n++) expect(await outstanding.add(Promise.resolve(n))).toBe(n);
    await expect(outstanding.add(Promise.reject(new Error('refused')))).rejects.toThrow('refused');
    expect([...outstanding]).toHaveLength(1);
    expect([...outstanding][0]).toBe(slow);
    end();
    await slow;
    expect([...outstanding]).toEqual([]);
  });
});
