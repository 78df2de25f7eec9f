import { describe, expect, it } from '@jest/globals';
import { BUCKET_DELETIONS, BUCKET_TRANSITIONS } from '../../../lib/store/buckets/bucket-transitions.js';
import { readPage } from './markdown.js';

const PAGE = 'docs/buckets.md';

describe('docs/buckets.md', () => {
  it('draws exactly the steps of the table, and who may make them', () => {
    const drawn = [...readPage(PAGE).matchAll(/^ {2}(\w+) --> (\w+|\[\*\]): (.+)$/gm)].flatMap(
      ([, from, to, actors]) => actors!.split(', ').map((by) => `${from} to ${to} by ${by}`),
    );
    const steps = BUCKET_TRANSITIONS.map(({ from, to, by }) => `${from} to ${to} by ${by}`);
    const ends = BUCKET_DELETIONS.map(({ from, by }) => `${from} to [*] by ${by}`);
    expect(drawn.toSorted()).toEqual([...steps, ...ends].toSorted());
  });

  it('explains every status and everybody', () => {
    const page = readPage(PAGE);
    for (const status of new Set(BUCKET_TRANSITIONS.flatMap(({ from, to }) => [from, to]))) {
      expect(page).toContain(`| \`${status}\` `);
    }
    for (const actor of new Set(BUCKET_TRANSITIONS.map(({ by }) => by))) {
      expect(page).toContain(`**${actor}**`);
    }
  });
});
