/** The negative controls of the plan specs. They show that a spec's tables are large enough for its bounds to notice a missing index. */
import { expect, it } from '@jest/globals';
import { type TestDatabase } from '../support/database.js';

/**
 * Registers a test for each index: while the planner cannot use that index, an assertion of `check` must fail. Register these
 * tests after those that depend on an early plan, because they discard the plans of prepared statements.
 *
 * @param checks - the checks of the spec's other tests, by the name of an index that they need.
 */
export function itNoticesMissingIndexes(
  database: () => TestDatabase,
  checks: Readonly<Record<string, () => Promise<unknown>>>,
): void {
  it.each(Object.entries(checks))(
    'negative control: the check fails without the index %s',
    async (index, check) => {
      await check();
      await expectFailureWithout(database(), index, check);
    },
    120_000,
  );
}

export async function expectFailureWithout(
  database: TestDatabase,
  index: string,
  check: () => Promise<unknown>,
): Promise<void> {
  await setUsable(database, index, false);
  const failure = await check().then(
    () => 'The check has passed.',
    (error: unknown) => error,
  );
  await setUsable(database, index, true);
  // Only a failed assertion has this property. An error of the database would prove nothing.
  expect(failure).toHaveProperty('matcherResult');
}

/** An invalid index is still maintained, so this is much quicker than dropping the index and building it again. */
async function setUsable(database: TestDatabase, index: string, isUsable: boolean): Promise<void> {
  await database.query(`
    do $$
    declare
      tables regclass[];
    begin
      with changed as (
        update pg_index set indisvalid = ${isUsable}
         where indexrelid = 'ratchet.${index}'::regclass
            or indexrelid in (select relid from pg_partition_tree('ratchet.${index}'))
        returning indrelid)
      select array_agg(indrelid) into tables from changed;
      -- A change of a table's row in the catalog makes every session plan again.
      update pg_class set relhasindex = true where oid = any (tables);
    end
    $$`);
}
