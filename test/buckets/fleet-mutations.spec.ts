import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import fc from 'fast-check';
import { auditBuckets } from '../support/bucket-audit.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { fleetProperty } from './fleet-property.js';
import { type Edit, FleetStore } from './fleet-store.js';

/** The property of fleet.property.spec.ts must fail for a store that is broken on purpose. If one passes here, it proves nothing. */
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
  const fleet = await FleetStore.open(database.url);
  await auditBuckets(database);
  await fleet.close();
}, 60_000);
afterAll(() => database.drop());

interface Tooth {
  readonly what: string;
  readonly edit: Edit;
  /** What it says. */
  readonly finds: RegExp;
}

const BROKEN: readonly Tooth[] = [
  {
    what: 'a settle that does not mind the fence',
    edit: {
      from: 'j.claim_seq = s.seq and j.status is not distinct from 1 and j.bucket is not distinct from',
      to: 'j.claim_seq >= s.seq and j.status is not distinct from 1 and gen_random_uuid() is distinct from',
    },
    finds: /"lost": Array/,
  },
  {
    what: 'a rescue that charges what only waited in a buffer',
    edit: { from: 'coalesce(h.begun_at, m.begun_at) as', to: 'coalesce(h.begun_at, m.begun_at, now()) as' },
    finds: /\+ +"crashes": 1/,
  },
  {
    what: 'a rescue that knows no start marks',
    edit: { from: 'coalesce(h.begun_at, m.begun_at) as', to: 'h.begun_at as' },
    finds: /- +"crashes": 1/,
  },
  {
    what: 'an operator who sends a bucket past completing',
    edit: { from: "set status = 'completing'", to: "set status = 'ready_to_drain'" },
    finds: /a bucket moves as the table says/,
  },
  {
    what: 'a rescue that leaves the epoch of a lost bucket',
    edit: { from: "set status = 'lost', epoch = b.epoch + 1,", to: "set status = 'lost'," },
    finds: /a bucket moves as the table says/,
  },
  {
    what: 'a claim that does not mind the pause of its lane',
    edit: {
      from: "from bucket_row where status = 'active' and not paused",
      to: "from bucket_row where status = 'active'",
    },
    finds: /was claimed, although it could not be/,
  },
  {
    what: 'a claim that takes ahead what ran before',
    edit: { from: 'j.executions > 0 as ran', to: 'false as ran' },
    finds: /was claimed ahead, although it ran before/,
  },
  {
    what: 'a rescue that forgets that what was claimed ahead may have begun',
    edit: { from: 'executions = j.executions + 1\n', to: 'executions = j.executions\n' },
    finds: /\+ +"executions": \d/,
  },
  {
    what: 'a check that lets everything begin',
    edit: { from: 'c.id not in (select id from may_begin)', to: 'false' },
    finds: /"gone": Array/,
  },
  {
    what: 'a job that is born claimed in a bucket that claims no more',
    edit: { from: "b.epoch = $4::int and b.status = 'active'", to: 'b.epoch = $4::int' },
    finds: /- +"bornClaimed": 0/,
  },
];

describe('the property of a fleet finds out', () => {
  for (const { what, edit, finds } of BROKEN) {
    it(
      what,
      async () => {
        const fleet = await FleetStore.open(database.url, [edit]);
        try {
          const settings = { seed: 1, numRuns: 200, endOnFailure: true };
          const { errorInstance } = await fc.check(fleetProperty(fleet, database), settings);
          expect(fleet.used).toContain(edit);
          expect(String(errorInstance)).toMatch(finds);
        } finally {
          await fleet.close();
        }
      },
      300_000,
    );
  }
});
