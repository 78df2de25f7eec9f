/** The process that blocked-upgrade.spec.ts kills or freezes. Its arguments are the URLs of the database and of the compiled library. */
import 'reflect-metadata';
import { NestFactory } from '@nestjs/core';

const [connection, library] = process.argv.slice(2);
const { RatchetModule } = await import(library);
process.on('disconnect', () => process.exit());
await NestFactory.createApplicationContext(RatchetModule.forRoot({ connection, worker: false }), {
  logger: false,
});
