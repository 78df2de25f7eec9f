/** Today's code opens the PostgreSQL databases that releases have filled, finishes their jobs, and runs beside nodes of recent releases. */
import { describe } from '@jest/globals';
import { createTestDatabase } from '../support/database.js';
import { describeFeatures } from './feature-cases.js';
import { describeTenants } from './features-0.3.0-cases.js';
import { fixturesSince, openAsApp } from './fixtures.js';
import { describeJobs } from './job-cases.js';
import { describeMixedNodes } from './mixed-cases.js';
import { describeWorkflows } from './workflow-cases.js';

describe.each(fixturesSince(6))('after the upgrade of the jobs in $file', describeJobs);
describe.each(fixturesSince(11))('after the upgrade of the workflows in $file', describeWorkflows);
describe.each(fixturesSince(19))('after the upgrade of the encrypted instance in $file', describeFeatures);
describe.each(fixturesSince(20))('after the upgrade of the tenants in $file', describeTenants);
describeMixedNodes('PostgreSQL', async () => openAsApp(await createTestDatabase()));
