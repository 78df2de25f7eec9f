import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { cli } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { commandsIn, runCommand } from './follow-advice.js';
import { Scene } from './scene.js';
import { LANE } from './situations.js';

// The command line needs the URL of a database.
const describeOnServer = TEST_STORE === 'memory' ? describe.skip : describe;

describeOnServer('the advice that the command line prints without DATABASE_URL', () => {
  const scene = new Scene();
  let folder = '';
  beforeAll(() => void (folder = mkdtempSync(join(tmpdir(), "ratchet's advice "))));
  afterAll(() => rmSync(folder, { recursive: true }));

  function write(name: string, content: string): string {
    writeFileSync(join(folder, name), content);
    return join(folder, name);
  }

  it.each<[string, () => string[]]>([
    ['--url', () => ['--url', scene.url]],
    ['--env-file', () => ['--env-file', write('.env', `DATABASE_URL="${scene.url}"`)]],
    [
      '--config and --instance',
      () => {
        const instances = { billing: { connection: scene.url } };
        return [
          '--config',
          write('config.mjs', `export default ${JSON.stringify({ instances })}`),
          '--instance=billing',
        ];
      },
    ],
  ])('reaches the database that was given with %s', async (_, flagsOf) => {
    await scene.open();
    const { id } = await scene.scheduler.enqueueNamed('work', null, { lane: LANE });
    for (const asking of [['explain', id], ['diagnose']]) {
      await scene.buckets.pauseLane(LANE);
      const { out } = await cli(undefined, [...asking, ...flagsOf()]);
      await runCommand(scene.url, commandsIn(out).get('resume')!, { hasDatabaseUrl: false });
      expect(await scene.scheduler.explain(id)).toMatchObject({ reason: 'no_node' });
    }
  });
});
