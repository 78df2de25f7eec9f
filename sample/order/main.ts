/** `npm run sample:order`: steps, waits and an undo, with time travel on an embedded PostgreSQL. */
import 'reflect-metadata';
import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';
import { tellStory } from './story.js';

const server = await startEmbeddedPostgres({ dataDir: '.ratchet/sample-order' });
await tellStory(server.url, console.log).finally(() => server.stop());
