/** What people see of limits. */
import { type LimitInfo, type LimitKeyInfo } from '../../store/limit-store.js';
import { type PostgresSession } from '../session.js';
import { type MakeStatement } from '../sql.js';

const selectNames: MakeStatement = (schema) => ({
  text: `select name from ${schema}.limit_rule order by name`,
});

export async function limitNames(session: PostgresSession): Promise<string[]> {
  return (await session.app(selectNames)).map(({ name }) => name as string);
}

export function listLimits(session: PostgresSession, name?: string): Promise<LimitInfo[]> {
  return Promise.reject(new Error(`not written yet: ${session.schema} ${name ?? ''}`));
}

export function limitKeys(
  session: PostgresSession,
  name: string,
  which: { readonly most: number; readonly key?: string },
): Promise<LimitKeyInfo[]> {
  return Promise.reject(new Error(`not written yet: ${session.schema} ${name} ${which.most}`));
}
