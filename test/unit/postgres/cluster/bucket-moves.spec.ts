import { describe, expect, it } from '@jest/globals';
import { BucketMoves } from '../../../../lib/stores/postgres/cluster/buckets.js';
import { type Row } from '../../../../lib/stores/postgres/sql/statements.js';
import { type BucketRef } from '../../../../lib/store/nodes/membership.js';

const bucket = (id: string): BucketRef => ({ id, epoch: 1, lane: 'l', node: { id: 'n', epoch: '1' } });

/** Answers for the ids of a statement. */
function movesOver(answer: (ids: readonly string[]) => Row[]): {
  moves: BucketMoves;
  asked: string[][];
} {
  const asked: string[][] = [];
  const moves = new BucketMoves({
    offsetMs: 0,
    service: async (_, parameters) => {
      const ids = parameters?.find((parameter) => Array.isArray(parameter)) as string[];
      asked.push(ids);
      return answer(ids);
    },
  });
  return { moves, asked };
}

describe('BucketMoves', () => {
  it('sends one statement for each kind of status change that is requested in the same tick', async () => {
    const { moves, asked } = movesOver((ids) => ids.filter((id) => id !== 'b').map((id) => ({ id })));
    const together = [
      ...['a', 'b', 'c'].map((id) => moves.move(bucket(id), 'active', 'completing')),
      moves.move(bucket('d'), 'completing', 'ready_to_drain'),
    ];
    expect(await Promise.all(together)).toEqual([true, false, true, true]);
    expect(asked).toEqual([['a', 'b', 'c'], ['d']]);
  });

  it('retries each bucket alone when a batch fails, and rejects only for the bucket that fails', async () => {
    const held = new Error('held');
    const { moves } = movesOver((ids) => {
      if (ids.includes('b')) throw held;
      return ids.map((id) => ({ id }));
    });
    const together = ['a', 'b', 'c'].map((id) => moves.move(bucket(id), 'active', 'completing'));
    expect(await Promise.allSettled(together)).toEqual([
      { status: 'fulfilled', value: true },
      { status: 'rejected', reason: held },
      { status: 'fulfilled', value: true },
    ]);
  });
});
