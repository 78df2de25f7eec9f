/**
 * Chunks take turns with the lane's other jobs, so this spec makes 400 claims in a row. Beside other files, these take
 * several times as long on MongoDB.
 */
import { describe, expect, it } from '@jest/globals';
import { defineJob, RatchetBuckets } from 'nestjs-ratchet';
import { deferred } from '../../../support/engine-node.js';
import { HandlerApps } from '../../../support/handler-app.js';
import { until } from '../../../support/until.js';
import { chunkHandler, type Row, rows } from '../../handlers/chunk-handler.js';

const Save = defineJob<Row>('row.save', { maxRetries: 1, backoff: { type: 'fixed', delay: 0 } });
const Other = defineJob<Row>('row.other');

const apps = new HandlerApps();

describe('a backlog for a handler with chunk', () => {
  it('starts chunks early instead of claiming every job when each job has a key of its own', async () => {
    const goOn = deferred();
    const { provider, calls } = chunkHandler(
      Save,
      { size: 100, wait: '1h', key: ({ no }) => no },
      () => goOn.promise,
    );
    const { app, scheduler } = await apps.boot(
      { other: [Other, () => {}] },
      { concurrency: 1 },
      { providers: [provider] },
    );
    const buckets = app.get(RatchetBuckets);
    await buckets.pauseLane('default');
    await scheduler.enqueueMany(Save, rows(2_400));
    await buckets.resumeLane('default');

    await until(() => calls.length > 0);
    expect(await scheduler.count({ status: 'running' })).toBeLessThan(2_010);
    goOn.resolve();
    // Counting 2 400 jobs again and again would slow the store down.
    await until(() => calls.length >= 500);
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 500);
  });
});
