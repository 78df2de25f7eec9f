import { expect, it } from '@jest/globals';
import type { List, Page } from '../../../lib/cli/command.js';
import { mergePages } from '../../../lib/cli/groups.js';
import { cursorAfter } from '../../../lib/client/job-arguments.js';

const list: List = { isNewestFirst: true, cursorAfter, show: (page) => ({ json: page, lines: [] }) };
const idOf = (digit: number) => `0193b2f1-08aa-7c03-8e41-27d10000000${digit}`;
const member = (name: string, page: Page) => ({ name, json: {}, lines: [], page: { ...page, list } });

it.each([true, false])('keeps the jobs of a group in order after a short page (partial: %s)', (partial) => {
  const results = [
    member('a', { rows: [{ id: idOf(5) }], cursor: cursorAfter(idOf(5)), partial }),
    member('b', { rows: [{ id: idOf(7) }, { id: idOf(2) }], cursor: undefined }),
  ];
  const page = mergePages(results, new Map())!.json as Page;
  expect(page).toMatchObject({ rows: [{ id: idOf(7) }, { id: idOf(5) }], partial });
  expect(JSON.parse(Buffer.from(page.cursor!, 'base64url').toString())).toEqual({
    a: cursorAfter(idOf(5)),
    b: cursorAfter(idOf(7)),
  });
});
