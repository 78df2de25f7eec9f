/**
 * The entry point of `npm run sample:order`. It shows steps, waits and an undo, with a simulated clock on an embedded
 * PostgreSQL.
 */
import 'reflect-metadata';
import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';
import { tellStory } from './story.js';

const server = await startEmbeddedPostgres({ dataDir: '.ratchet/sample-order' });
await tellStory(server.url, console.log).finally(() => server.stop());
