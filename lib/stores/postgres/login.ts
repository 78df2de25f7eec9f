/**
 * Finds out which role and database a connection uses, and which schemas contain Ratchet's tables. The command line
 * runs this query first, so the query must work without Ratchet's schema and without any privileges.
 */
import type { Login } from '../../store/upkeep/migrations.js';
import { toStoreError } from './connections/classify-fault.js';
import type { SqlClient } from './sql/statements.js';

const SELECT_LOGIN = `
  select json_build_object('role', session_user, 'database', current_database(), 'schemas', array(
           select n.nspname from pg_class c
             join pg_namespace n on n.oid = c.relnamespace
             join pg_attribute a on a.attrelid = c.oid and a.attname = 'claim_seq'
            where c.relname = 'job' order by 1 limit 5))::text as login`;

export async function loginOf(client: SqlClient): Promise<Login> {
  try {
    const [row] = await client.query({ text: SELECT_LOGIN });
    return JSON.parse(row?.['login'] as string) as Login;
  } catch (error) {
    throw toStoreError(error);
  }
}
