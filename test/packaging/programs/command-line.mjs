/** Runs the linked `bin` as a shell would, before and after it has migrated a database. Prints the exit codes. */
import { spawnSync } from 'node:child_process';
import { Logger } from '@nestjs/common';
import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';

Logger.overrideLogger(['error']);
const [, , bin, dataDir] = process.argv;
const server = await startEmbeddedPostgres({ dataDir });
const codes = ['status', 'migrate', 'status'].map(
  (command) => spawnSync(bin, [command, '--url', server.url]).status,
);
await server.stop();
console.log(codes.join(' '));
