import { afterAll, expect, it } from '@jest/globals';
import { type IndexDescription, MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import type { CollectionPlan } from '../../../lib/stores/mongodb/0001-collections.js';
import { changeUrl, databaseName, serverUrl } from '../../support/mongodb/database.js';
import { renderMongoSchema } from '../../support/schema/mongodb-schema.js';
import { readSchemaFile } from '../../support/schema/schema-file.js';

const client = new MongoClient(changeUrl(serverUrl(), { database: databaseName('schema_file') }));
afterAll(() => client.close());

it('docs/mongodb-schema.md shows what a server holds after the store has opened (if not, run "npm run docs:schema")', async () => {
  const store = await mongoStore({ client }).connect(standaloneContext());
  await store.open();
  await store.close();

  const db = client.db();
  const plans: Record<string, CollectionPlan> = {};
  for (const { name, options = {} } of await db.listCollections({}, { nameOnly: false }).toArray()) {
    // The field `v` is the server's own version of the index format.
    const indexes = (await db.collection(name).indexes())
      .filter((index) => index.name !== '_id_')
      .map((index) => ({ ...index, v: undefined }) as IndexDescription);
    plans[name.replace(/^ratchet\./, '')] = { options, indexes };
  }
  expect(readSchemaFile('docs/mongodb-schema.md')).toBe(renderMongoSchema(plans));
});
