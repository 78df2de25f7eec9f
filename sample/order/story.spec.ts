import { expect, it } from '@jest/globals';
import { createTestDatabase } from '../../test/support/database.js';
import { watchWarnings } from '../../test/support/warnings.js';
import { tellStory } from './story.js';

const warnings = watchWarnings();

it('the order sample refunds the late order, and asks for a review of the delivered order', async () => {
  const database = await createTestDatabase();
  const lines: string[] = [];
  await tellStory(database.url, (line) => lines.push(line)).finally(() => database.drop());
  const [story, late, punctual, stock] = lines.join('\n').split('\n\n');
  expect(story).toBe(`Day 0: two orders come in
  A-1: charged EUR 34.90 as ch_1
  A-1: reserved scale
  A-1: is waiting, without using a slot
  B-2: charged EUR 129.00 as ch_2
  B-2: reserved grinder, kettle
  B-2: is waiting, without using a slot
Day 1: the carrier signals that B-2 is delivered
  B-2: is waiting, without using a slot
Day 3: A-1 is still not delivered
  A-1: has failed, so its steps are being undone
  A-1: put back scale
  A-1: refunded ch_1
Day 8: a week after the delivery
  B-2: asked Ada for a review
  B-2: is waiting, without using a slot
  printed the label of the grinder
  printed the label of the kettle`);
  expect(late).toMatch(
    /^A-1 failed: .*order A-1: late\n.*days 0-3 +wait +delivery.*@undo reserve.*@undo charge/s,
  );
  expect(punctual).toMatch(
    /^B-2 succeeded: {"labels":2}\n.*days 1-8 +wait +before the review.*batch +labels/s,
  );
  expect(stock).toBe('In stock (5 of each at the start): grinder 4, kettle 4, scale 5');
  // The late order fails on purpose.
  expect(warnings()).toEqual(['JOB_FAILED']);
});
