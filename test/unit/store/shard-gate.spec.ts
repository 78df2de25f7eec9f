import { expect, it, jest } from '@jest/globals';
import { ShardGate } from '../../../lib/stores/mongodb/shard-gate.js';

it.each([
  [10, 0],
  [1_000, 1],
])('lets %i callers keep a healthy shard busy, for %i extra reads', async (length, reads) => {
  const reply = () => new Promise((resolve) => setImmediate(resolve));
  const findOne = jest.fn(reply);
  const gate = new ShardGate({ findOne } as never);
  const caller = async () => {
    for (let count = 0; count < 20; count += 1) await gate.pass(reply);
  };
  await Promise.all(Array.from({ length }, caller));
  expect(findOne).toHaveBeenCalledTimes(reads);
});
