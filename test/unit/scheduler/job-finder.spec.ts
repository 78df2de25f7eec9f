import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { cursorAfter, idOfCursor } from '../../../lib/client/job-arguments.js';
import { type JobView } from '../../../lib/store/jobs/job-control.js';
import { listScheduler } from './support.js';

/** A store of so many jobs, newest first, of which it gives at most so many at a time. */
function storeOf(count: number, most = Infinity) {
  const ids = Array.from({ length: count }, () => uuidv7()).reverse();
  const limits: number[] = [];
  const { scheduler } = listScheduler({
    store: {
      find: async (_, { limit, before }) => {
        limits.push(limit);
        const left = ids.filter((id) => before === undefined || id < before);
        const jobs = left.slice(0, Math.min(limit, most)).map((id) => ({ id, priority: 3 }) as JobView);
        return { jobs, more: left.length > jobs.length };
      },
    },
  });
  return { scheduler, ids, limits };
}

describe('the pages of find', () => {
  it('contain every job once and in order, for any page size', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 25 }), fc.integer({ min: 1, max: 8 }), async (count, limit) => {
        const { scheduler, ids } = storeOf(count);
        const seen: string[] = [];
        let cursor: string | undefined;
        let pages = 0;
        do {
          const page = await scheduler.find({}, { limit, cursor });
          seen.push(...page.jobs.map(({ id }) => id));
          cursor = page.cursor;
          pages += 1;
        } while (cursor !== undefined);
        expect(seen).toEqual(ids);
        // No empty last page.
        expect(pages).toBe(Math.max(1, Math.ceil(count / limit)));
      }),
      { numRuns: 50 },
    );
  });

  it('show the priority by its name', async () => {
    const { jobs } = await storeOf(1).scheduler.find();
    expect(jobs).toMatchObject([{ priority: 'high' }]);
  });
});

describe('findAll', () => {
  it('fetches a page only when the caller iterates to it', async () => {
    const { scheduler, ids, limits } = storeOf(250);
    const seen: string[] = [];
    for await (const { id } of scheduler.findAll()) {
      seen.push(id);
      if (seen.length === 120) break;
    }
    expect(seen).toEqual(ids.slice(0, 120));
    expect(limits).toEqual([100, 100]);
    for await (const { id } of scheduler.findAll()) seen.push(id);
    expect(seen.slice(120)).toEqual(ids);
  });

  it('continues after a page that the store has shortened', async () => {
    const { scheduler, ids } = storeOf(7, 3);
    const seen: string[] = [];
    for await (const { id } of scheduler.findAll()) seen.push(id);
    expect(seen).toEqual(ids);
  });
});

describe('a page cursor', () => {
  it('is URL-safe, and decodes to the job id', async () => {
    await fc.assert(
      fc.property(fc.uuid(), (id) => {
        const cursor = cursorAfter(id);
        expect(encodeURIComponent(cursor)).toBe(cursor);
        expect(idOfCursor(cursor)).toBe(id);
      }),
    );
  });

  it('is rejected unless it is the exact encoding of an id', async () => {
    await fc.assert(
      fc.property(fc.string(), (text) => {
        const id = idOfCursor(text);
        if (id !== undefined) expect(cursorAfter(id)).toBe(text);
      }),
    );
    const cursor = cursorAfter(uuidv7());
    for (const broken of [cursor.slice(1), `${cursor}A`, ` ${cursor}`, `${cursor}=`]) {
      expect(idOfCursor(broken)).toBeUndefined();
    }
  });
});
