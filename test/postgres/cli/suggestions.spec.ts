import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  JobScheduler,
  RecurringScheduler,
  defineSignal,
} from 'nestjs-ratchet';
import { hasLeft } from '../../behaviour/steps/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { cli } from '../../support/terminal.js';

const apps = new PostgresApps();
const ratchet = (line: string | string[]) => cli(apps.database.url, line);
const ODD = ['A-17 ', ' A-17', '-h', "it's $' `a`,b\\", 'a\u001b\n\r'];

/** The arguments that a shell passes on when the first suggested command in `text` is pasted. */
function pasted(text: string): string[] {
  const [, words] = /npx nestjs-ratchet ([^`\n]*)/.exec(text)!;
  return execFileSync('bash', ['-c', `printf '%s\\0' ${words}`], { encoding: 'utf8' })
    .split('\0')
    .slice(0, -1);
}

describe('a suggested command that is pasted into a shell', () => {
  it('sends the signal that a job waits for, whatever its name and key', async () => {
    const Wait = defineJob<{ text: string }>('wait');
    const wait = ({ text }: { text: string }, ctx: JobContext) =>
      ctx.waitForSignal('go', defineSignal<number>(text).for(text));
    const scheduler = (await apps.boot({ wait: [Wait, wait] })).app.get(JobScheduler);
    for (const text of ODD) {
      const job = await scheduler.enqueue(Wait, { text });
      await hasLeft(scheduler, job);
      const words = pasted((await ratchet(['explain', job.id])).out);
      const sent = await ratchet(words.map((word) => (word === 'JSON' ? '-7' : word)));
      expect(sent).toMatchObject({ code: 0, out: expect.not.stringContaining('No job is waiting') });
      expect(await job.result()).toBe(-7);
    }
  });

  it('cancels the jobs without a handler, and not those of a similar name', async () => {
    const scheduler = (await apps.boot({ other: () => undefined })).app.get(JobScheduler);
    const similar = await scheduler.enqueue(defineJob('A-17'), undefined);
    for (const name of ODD) {
      const { id } = await scheduler.enqueue(defineJob(name), undefined);
      await ratchet([...pasted((await ratchet(['explain', id])).out), '--yes']);
      expect(await scheduler.get(id)).toMatchObject({ name, status: 'canceled' });
    }
    expect(await scheduler.get(similar.id)).toMatchObject({ status: 'pending' });
  });

  it.each(['lane', 'limit', 'schedule'])('resumes the %s whose name ends with a space', async (thing) => {
    const limits = ['a', 'a '].map((name) => defineLimit(name, { concurrency: 5 }));
    const Send = defineJob('send', { limits });
    const { app } = await apps.boot({ send: [Send, () => undefined] }, { lanes: { 'a ': {} } });
    await app.get(RecurringScheduler).create({ id: 'a ', every: '1h', job: Send });
    const paused = await ratchet(thing === 'limit' ? ['pause-limit', 'a '] : ['pause', thing, 'a ']);
    const resumed = await ratchet([...pasted(paused.err), '--json']);
    expect(JSON.parse(resumed.out)).toMatchObject({ changed: 1, sentence: expect.stringContaining('"a "') });
  });

  it('reads the same --env-file as the command that suggested it', async () => {
    const { app } = await apps.boot({ other: () => undefined });
    const { id } = await app.get(JobScheduler).enqueue(defineJob('orphan'), undefined);
    const folder = mkdtempSync(join(tmpdir(), "ratchet $' "));
    try {
      writeFileSync(join(folder, '.env'), `DATABASE_URL=${apps.database.url}`);
      const { out } = await cli(undefined, ['explain', id, '--env-file', join(folder, '.env')]);
      expect((await cli(undefined, pasted(out))).out).toContain('Would cancel 1 job');
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
