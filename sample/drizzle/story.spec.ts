import { expect, it } from '@jest/globals';
import { createTestDatabase } from '../../test/support/database.js';
import { watchWarnings } from '../../test/support/warnings.js';
import { tellStory } from './story.js';

const warnings = watchWarnings();

it('the Drizzle sample rolls back the failed sign-up, and credits the other customer once', async () => {
  const database = await createTestDatabase();
  const lines: string[] = [];
  await tellStory(database.url, (line) => lines.push(line)).finally(() => database.drop());
  expect(lines).toEqual([
    'Bob: rolled back (Error: the card was declined)',
    'Ada: welcomed in execution 2',
    'customer Ada, credit 10',
    'schedule report:Ada',
  ]);
  expect(warnings()).toEqual([]);
});
