/** The members of `jobs`, `queue` and `nodes` must survive the conversion to a `JobStore` and back. */
import { describe, expect, it } from '@jest/globals';
import { memoryStore } from 'nestjs-ratchet/memory';
import { jobStoreOf, withJobStore } from '../../../lib/nest/job-store-adapter.js';
import { OWNERS } from '../../../lib/store/part-owners.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';

const context = standaloneContext();

describe('the JobStore of a store with separate parts', () => {
  it.each([...OWNERS])('passes %s on to the engine when an app wraps it', async (key, part) => {
    const name = String(key);
    const connection = await memoryStore().connect(context);
    // This wrapper has no `has` trap, so the operator `in` does not find its members.
    const get = (_: object, key: PropertyKey) => (key === name ? `${part}.${name}` : undefined);
    Reflect.set(connection, part, new Proxy({}, { get }));
    const adapted = await withJobStore(connection, new Proxy(jobStoreOf(connection), {}), context);
    expect(Reflect.get(adapted[part], name)).toBe(`${part}.${name}`);
  });

  it('does not mistake a field of the part jobs for a method of another part', async () => {
    const connection = await memoryStore().connect(context);
    await connection.open();
    Object.assign(connection.jobs, { nodes: 'a private field', probe: 'a private field' });
    const withoutProbe = { ...connection, queue: {} as typeof connection.queue };
    expect(await jobStoreOf(connection).nodes()).toEqual([]);
    expect(Reflect.get(jobStoreOf(withoutProbe), 'probe')).toBeUndefined();
    await connection.close();
  });
});
