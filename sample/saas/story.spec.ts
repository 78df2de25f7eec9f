import { expect, it } from '@jest/globals';
import { createTestDatabase } from '../../test/support/database.js';
import { watchWarnings } from '../../test/support/warnings.js';
import { captureLogs } from '../../test/support/engine-node.js';
import { tellStory } from './story.js';

const warnings = watchWarnings();

it('the SaaS sample keeps the notes, plans, signals and exports of two tenants apart', async () => {
  captureLogs();
  const database = await createTestDatabase();
  const lines: string[] = [];
  await tellStory(database.url, (line) => lines.push(line)).finally(() => database.drop());
  const story = lines.join('\n').replaceAll(/[\da-f-]{36}/g, 'ID');
  expect(story).toContain(`
  acme: GET /notes?q=buy -> 200 [{"id":"7","text":"Buy an anvil"}]
  acme: GET /account -> 200 {"plan":"pro","active":true,"edits":3,"exportSlots":5}
  globex: GET /notes?q=buy -> 200 [{"id":"7","text":"Buy a volcano"}]
  globex: GET /account -> 200 {"plan":"free","active":false,"edits":1,"exportSlots":1}`);
  expect(story).toContain(`
  acme: GET /exports -> 200 [{"id":"ID","status":"succeeded"}]
  acme: GET /exports/ID -> 200 {"status":"succeeded","notes":[{"id":"7","text":"Buy an anvil"}]}
  globex: GET /exports -> 200 [{"id":"ID","status":"succeeded"}]
  globex: GET /exports/ID -> 404`);
  expect(lines.at(-1)).toBe('  globex: GET /exports -> 200 []');
  // The story opens a breaker on purpose.
  expect(warnings()).toEqual(['BREAKER_OPEN']);
});
