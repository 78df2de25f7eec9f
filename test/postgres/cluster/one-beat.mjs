/** A node that lives until its first heartbeat is acknowledged. Arguments: the library's entry, the database. */
import { NestFactory } from '@nestjs/core';

const [library, connection] = process.argv.slice(2);
const { RatchetModule } = await import(library);
const { EngineEvents } = await import(new URL('events/engine-events.js', library));

const app = await NestFactory.createApplicationContext(
  RatchetModule.forRoot({ connection, heartbeat: { interval: '1s', grace: '3s' } }),
  { logger: false },
);
await app.get(EngineEvents).next('beat');
await app.close();
