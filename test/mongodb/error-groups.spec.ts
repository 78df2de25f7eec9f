/** Tests the error groups of failed jobs that a node of 0.4.0 has written. */
import { createHash } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { endedJobs } from '../support/ended-jobs.js';
import { createMongoStore } from '../support/stores/mongodb-store.js';
import { withConnections } from '../support/test-store.js';

it('status codes split a group that 0.4.0 has stored as one', async () => {
  const created = await createMongoStore();
  const store = withConnections(created);
  try {
    const connection = await store.open();
    const ids = await endedJobs(connection, { daysAgo: 1, failed: true, count: 3 });
    const stored = createHash('sha256').update('call\nError: HTTP #').digest('hex').slice(0, 16);
    for (const [index, _id] of ids.entries()) {
      const $set = { name: 'call', errorGroup: stored, error: `Error: HTTP ${index === 0 ? 404 : 503}` };
      await created.database.db.collection<{ _id: string }>('ratchet.job').updateOne({ _id }, { $set });
    }
    const { groups } = await connection.statistics.deadLetter();
    expect(groups).toMatchObject([
      { count: 2, error: 'Error: HTTP 503' },
      { count: 1, error: 'Error: HTTP 404' },
    ]);
    expect(await connection.jobs.count({ errorGroups: [groups[0]!.errorGroup] })).toBe(2);
    // The dashboard of an old node still shows this id, with only one of the two messages.
    expect(await connection.jobs.count({ errorGroups: [stored] })).toBe(0);
  } finally {
    await store.drop();
  }
});
