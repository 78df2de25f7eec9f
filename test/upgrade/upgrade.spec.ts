/** Today's code opens the PostgreSQL databases that releases have filled, finishes their jobs, and runs beside a node of the last release. */
import { describe } from '@jest/globals';
import { createTestDatabase } from '../support/database.js';
import { describeFeatures } from './feature-cases.js';
import { describeTenants } from './features-0.3.0-cases.js';
import { describeRepairs, describeUnfinishedDeploy } from './features-0.4.0-cases.js';
import { fixturesSince, openAsApp } from './fixtures.js';
import { describeJobs } from './job-cases.js';
import { describeDormancyBesideOldNodes } from './dormant-cases.js';
import { describeHeldKeysBesideOldNodes } from './held-key-cases.js';
import { describeMixedNodes } from './mixed-cases.js';
import { describeOldNodes } from './old-node-cases.js';
import { describeWorkflows } from './workflow-cases.js';

describe.each(fixturesSince(6))('after the upgrade of the jobs in $file', describeJobs);
describe.each(fixturesSince(11))('after the upgrade of the workflows in $file', describeWorkflows);
describe.each(fixturesSince(19))('after the upgrade of the encrypted instance in $file', describeFeatures);
describe.each(fixturesSince(20))('after the upgrade of the tenants in $file', describeTenants);
describe.each(fixturesSince(21))(
  'after the upgrade of the held, outdated and moved jobs in $file',
  describeRepairs,
);
describe.each(fixturesSince(21))(
  'after the upgrade of the unfinished deploy in $file',
  describeUnfinishedDeploy,
);

const openEmpty = async () => openAsApp(await createTestDatabase());
describeMixedNodes('PostgreSQL', openEmpty);
describeDormancyBesideOldNodes('PostgreSQL', openEmpty);
describeHeldKeysBesideOldNodes('PostgreSQL', openEmpty);
describeOldNodes('PostgreSQL', openEmpty);
