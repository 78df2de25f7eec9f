/** The contract cases for the data keys of the module option `encryption`. */
import { ENCRYPTION_FEATURE } from '../../../jobs/rules/features.js';
import type { DataKeyStore, StoredDataKey } from '../../../store/data-keys/data-key-store.js';
import { type Cases, errorOf, registrationOf, type Scene } from './scene.js';

const keysOf = ({ connection }: Scene): DataKeyStore => connection.dataKeys;

function dataKey(digit: string, generation: number, wrappedBy?: string): StoredDataKey {
  return { id: digit.repeat(16), generation, wrappedBy, wrapped: `text.Az09-_.${digit}` };
}

export function describeDataKeys({ it, expect }: Cases): void {
  it('lists the keys exactly as they were added, oldest generation first', async (scene) => {
    const keys = keysOf(scene);
    expect(await keys.list()).toEqual([]);
    const [first, second, tenth] = [dataKey('c', 1, '2026-12'), dataKey('b', 2), dataKey('a', 10, 'other')];
    for (const key of [second, tenth, first]) await keys.add(key);
    expect(await keys.list()).toEqual([first, second, tenth]);
  });

  it('ignores a key whose id or generation is taken', async (scene) => {
    const keys = keysOf(scene);
    for (const key of [dataKey('a', 1), dataKey('a', 2, 'other'), dataKey('b', 1)]) await keys.add(key);
    expect(await keys.list()).toEqual([dataKey('a', 1)]);
  });

  it('keeps one key if several connections add the same generation at once', async (scene) => {
    const scenes = [scene, await scene.peer({ id: 'second' }), await scene.peer({ id: 'third' })];
    await Promise.all(scenes.map((each, index) => keysOf(each).add(dataKey(String(index), 1))));
    const kept = await keysOf(scene).list();
    expect(kept.length).toBe(1);
    for (const each of scenes) expect(await keysOf(each).list()).toEqual(kept);
  });

  it('rewrap changes only the wrapping of one key, and adds no key', async (scene) => {
    const keys = keysOf(scene);
    const [first, second] = [dataKey('a', 1, 'old'), dataKey('b', 2, 'old')];
    for (const key of [first, second]) await keys.add(key);
    const byKms = { id: first.id, wrappedBy: undefined, wrapped: 'bytes.new' };
    await keys.rewrap(byKms);
    await keys.rewrap({ ...byKms, id: 'c'.repeat(16) });
    expect(await keys.list()).toEqual([{ ...first, ...byKms }, second]);
  });

  it('rejects a node without the feature encryption while a key exists, even if the feature is not active', async (scene) => {
    const { nodes } = scene.connection;
    await keysOf(scene).add(dataKey('a', 1));
    for (const register of [
      () => nodes.registerNode(registrationOf({ id: 'older' })),
      () => nodes.returnNode(registrationOf({ id: 'older' })),
      () => nodes.registerNode(registrationOf({ id: 'first', features: ['other'] })),
    ]) {
      const error = await errorOf(register);
      expect([String(error).includes('encryption'), (error as { kind?: string }).kind]).toEqual([
        true,
        'fatal',
      ]);
    }
    await nodes.registerNode(registrationOf({ id: 'newer', features: [ENCRYPTION_FEATURE] }));
  });
}
