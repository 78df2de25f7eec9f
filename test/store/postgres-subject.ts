/** The PostgreSQL store as a subject of `describeStoreContract`. */
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type StoreSubject } from 'nestjs-ratchet/testing';
import { createMigratedDatabase } from '../support/migrated-database.js';

export async function postgresSubject(): Promise<StoreSubject> {
  const database = await createMigratedDatabase();
  return {
    store: postgresStore({ connection: database.url }),
    deleteBucket: async (id) => void (await database.query('delete from ratchet.bucket where id = $1', [id])),
    close: () => database.drop(),
  };
}
