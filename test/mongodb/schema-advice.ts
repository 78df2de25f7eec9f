/** The cases for the advice about a schema on MongoDB. advice.spec.ts runs them, as test/behaviour/advice describes. */
import type { SchemaCode } from '../behaviour/advice/finding-cases.js';
import type { AdviceTable } from '../behaviour/advice/follow-advice.js';
import type { MongoTestDatabase } from '../support/mongodb/database.js';

export const MONGODB_CASES: AdviceTable<SchemaCode> = {
  schema_missing: [
    {
      of: 'a schema that does not exist',
      run: 'migrate',
      async arrange(scene) {
        await scene.open({ schema: 'other', migrations: 'off' });
        return {};
      },
    },
  ],
  schema_behind: [
    {
      of: 'a schema at the first migration',
      run: 'migrate',
      async arrange(scene) {
        const { db } = (scene.apps.testStore as unknown as { database: MongoTestDatabase }).database;
        await scene.open({ schema: 'other' });
        await db.collection<{ _id: number }>('other.migration').deleteMany({ _id: { $gt: 1 } });
        return {};
      },
    },
  ],
};
