/**
 * The entry point of `npm run sample:drizzle`, an app without TypeORM. It uses DATABASE_URL, or else an embedded
 * PostgreSQL.
 */
import 'reflect-metadata';
import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';
import { tellStory } from './story.js';

const url = process.env['DATABASE_URL']?.trim();
if (url) await tellStory(url, console.log);
else {
  const server = await startEmbeddedPostgres({ dataDir: '.ratchet/sample-drizzle' });
  await tellStory(server.url, console.log).finally(() => server.stop());
}
