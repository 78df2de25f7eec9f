/** This spec copies all files of PostgreSQL twice and creates a database cluster, so it needs a core of its own. */
import { chmod, cp, mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { type EmbeddedPostgres, startEmbeddedPostgres } from '../../../lib/stores/postgres/embedded/index.js';
import { findBinaries, Programs } from '../../../lib/stores/postgres/embedded/programs.js';
import { query } from '../embedded/query.js';
import { EMBEDDED_MAJOR } from '../../support/embedded-version.js';

let home: string;
const servers: EmbeddedPostgres[] = [];

async function start(options: { dataDir: string }): Promise<EmbeddedPostgres> {
  const server = await startEmbeddedPostgres(options);
  servers.push(server);
  return server;
}

beforeAll(async () => {
  Logger.overrideLogger(false);
  home = await mkdtemp(join(tmpdir(), 'ratchet-embedded-'));
  await chmod(home, 0o755);
});

afterAll(async () => {
  for (const server of servers) await server.stop();
  await rm(home, { recursive: true, force: true });
});

describe('the embedded server', () => {
  const asRoot = process.getuid?.() === 0 ? it : it.skip;
  asRoot(
    'keeps its data and programs in /var/tmp when its user cannot access the project folder',
    async () => {
      const closed = join(home, 'root-only');
      await mkdir(closed, { mode: 0o700 });
      await chmod(closed, 0o700);
      const binaries = await findBinaries();
      await cp(dirname(dirname(binaries.postgres)), join(closed, 'native'), {
        recursive: true,
        verbatimSymlinks: true,
      });
      const unreachable = join(closed, 'native', 'bin');
      const programs = await Programs.of({
        pg_ctl: join(unreachable, 'pg_ctl'),
        initdb: join(unreachable, 'initdb'),
        postgres: join(unreachable, 'postgres'),
      });
      expect(await programs.majorVersion()).toBe(EMBEDDED_MAJOR);

      const first = await start({ dataDir: join(closed, 'data') });
      await query(first.url, 'create table kept as select 1');
      await first.stop();
      const second = await start({ dataDir: join(closed, 'data') });
      expect(second.dataDir).toBe(first.dataDir);
      expect(await query(second.url, 'select count(*)::int from kept')).toEqual([{ count: 1 }]);
      await second.stop();
      const left = [second.dataDir, `${second.dataDir}.run`, programs.folder];
      for (const folder of left) {
        expect(folder).toMatch(/^\/var\/tmp\/ratchet-/);
        await rm(folder, { recursive: true });
      }
    },
  );
});
