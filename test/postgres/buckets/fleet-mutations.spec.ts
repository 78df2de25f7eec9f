import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { auditBuckets } from '../../support/bucket-audit.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { fleetProperty } from './fleet-property.js';
import { type Edit, FleetStore } from './fleet-store.js';

/**
 * Mutation tests for fleet.property.spec.ts. Each mutation breaks the store's SQL on purpose, and the property must
 * then fail. If the property passes with a mutation, it does not check that rule.
 */
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
  const fleet = await FleetStore.open(database.url);
  await auditBuckets(database);
  await fleet.close();
}, 60_000);
afterAll(() => database.drop());

interface Mutation {
  readonly what: string;
  readonly edit: Edit;
  /** The failure message that the property must report. */
  readonly finds: RegExp;
}

const MUTATIONS: readonly Mutation[] = [
  {
    what: 'settling a job ignores the fence',
    edit: {
      from: 'j.claim_seq = s.seq and j.status is not distinct from 1 and j.bucket is not distinct from',
      to: 'j.claim_seq >= s.seq and j.status is not distinct from 1 and gen_random_uuid() is distinct from',
    },
    finds: /"lost": Array/,
  },
  {
    what: 'a rescue counts a crash for a job that was only claimed ahead',
    edit: {
      from: 'select j.id, j.begun_at from clock',
      to: 'select j.id, coalesce(j.begun_at, now()) as begun_at from clock',
    },
    finds: /\+ +"crashes": 1/,
  },
  {
    what: 'a manual drain skips the bucket status completing',
    edit: { from: "set status = 'completing'", to: "set status = 'ready_to_drain'" },
    finds: /a bucket moves as the table says/,
  },
  {
    what: 'a rescue does not increment the epoch of a lost bucket',
    edit: { from: "set status = 'lost', epoch = b.epoch + 1,", to: "set status = 'lost'," },
    finds: /a bucket moves as the table says/,
  },
  {
    what: 'a claim ignores that its lane is paused',
    edit: {
      from: "from bucket_row where status = 'active' and not paused",
      to: "from bucket_row where status = 'active'",
    },
    finds: /was claimed, although it could not be/,
  },
  {
    what: 'a job that has run before is claimed ahead',
    edit: { from: 'j.executions > 0 as ran', to: 'false as ran' },
    finds: /was claimed ahead, although it ran before/,
  },
  {
    what: 'a rescue counts no execution for a job that was claimed ahead and may have started',
    edit: { from: 'executions = j.executions + 1\n', to: 'executions = j.executions\n' },
    finds: /\+ +"executions": \d/,
  },
  {
    what: 'the claim check allows every job to start',
    edit: { from: 'c.id not in (select id from may_begin)', to: 'false' },
    finds: /"gone": Array/,
  },
  {
    what: 'a job is inserted as claimed into a bucket that is no longer active',
    edit: { from: "b.epoch = $4::int and b.status = 'active'", to: 'b.epoch = $4::int' },
    finds: /- +"bornClaimed": 0/,
  },
];

describe('the fleet property test fails when', () => {
  for (const { what, edit, finds } of MUTATIONS) {
    it(
      what,
      async () => {
        const fleet = await FleetStore.open(database.url, [edit]);
        try {
          const settings = { seed: 1, numRuns: 200, endOnFailure: true };
          const cause = await fc
            .assert(fleetProperty(fleet, database), settings)
            .catch((error: unknown) => (error as Error).cause);
          expect(fleet.used).toContain(edit);
          expect(String(cause)).toMatch(finds);
        } finally {
          await fleet.close();
        }
      },
      300_000,
    );
  }
});
