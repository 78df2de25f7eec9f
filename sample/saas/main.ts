/** The entry point of `npm run sample:saas`. Two tenants use a service for notes over HTTP, on an embedded PostgreSQL. */
import 'reflect-metadata';
import { Logger } from '@nestjs/common';
import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';
import { tellStory } from './story.js';

Logger.overrideLogger(['error']);
const server = await startEmbeddedPostgres({ dataDir: '.ratchet/sample-saas' });
await tellStory(server.url, console.log).finally(() => server.stop());
