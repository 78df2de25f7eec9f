import { afterAll, beforeAll, it } from '@jest/globals';
import * as fc from 'fast-check';
import { auditBuckets } from '../../support/bucket-audit.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { fleetProperty, propertySettings } from './fleet-property.js';
import { FleetStore } from './fleet-store.js';

/**
 * Runs random sequences in which nodes join, leave, crash, freeze and write after being declared dead, while operators
 * drain and pause. These invariants must hold:
 * - A job is always in exactly one state, and every job finishes in the end.
 * - A bucket never has two owners, and its status only changes as `BUCKET_TRANSITIONS` allows.
 * - A crash is only counted for a job that is known to have started.
 * - A job that has run before is never claimed ahead.
 */
let database: TestDatabase;
let fleet: FleetStore;

beforeAll(async () => {
  database = await createTestDatabase();
  fleet = await FleetStore.open(database.url);
  await auditBuckets(database);
}, 60_000);
afterAll(async () => {
  await fleet.close();
  await database.drop();
});

it('a fleet keeps its job and bucket invariants under random crashes, rescues, drains and pauses', async () => {
  await fc.assert(fleetProperty(fleet, database), propertySettings());
}, 600_000);
