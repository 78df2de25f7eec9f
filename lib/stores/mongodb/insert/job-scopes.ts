/** Stores the scopes of the jobs of an app with tenants, for the inserts that lack a job's definition. `mongoJobRecords` calls this file. */
import type { Collection } from 'mongodb';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import type { DeclaredScope } from '../../../store/jobs/job-records.js';
import { hasStatedKey, type NewJob } from '../../../store/jobs/new-job.js';
import { inDeclaredScopes } from '../../../store/rules/keys.js';
import { realTime } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';

export const SCOPE_ID_PREFIX = 'scope:';
/** Jobs without a tenant rely on an empty result for this long, so that an app without tenants does not pay for each insert. */
const EMPTY_FOR_MS = 10_000;
const emptyUntilMs = new WeakMap<Database, number>();

export async function declareScopes(database: Database, scopes: readonly DeclaredScope[]): Promise<void> {
  const stored = await readScopes(database);
  for (const scope of scopes) {
    const { hasTenantKeys, needsTenant } = stored.get(scope.name) ?? {};
    if (hasTenantKeys !== scope.hasTenantKeys || needsTenant !== scope.needsTenant)
      await scopesOf(database).replaceOne({ _id: SCOPE_ID_PREFIX + scope.name }, scope, { upsert: true });
  }
  emptyUntilMs.set(database, 0);
}

/** True if the job has a key, and was enqueued without its definition. */
export function needsScopes(job: NewJob): boolean {
  return job.isScopeUnknown ?? (job.followsTenant === true && hasStatedKey(job));
}

export async function withScopes<Job extends NewJob>(
  database: Database,
  jobs: readonly Job[],
): Promise<readonly Job[]> {
  const isEmpty = isKnownEmpty(database);
  const needsRead = jobs.some((job) => needsScopes(job) && (!isEmpty || tenantInText(job.metadata)));
  return needsRead ? inDeclaredScopes(jobs, await readScopes(database)) : jobs;
}

/** True if the app has tenants. A caller without `context.tenant` learns that from the scopes that workers have declared. */
export async function hasTenants(
  database: Database,
  callers: readonly { readonly tenantField?: string | undefined }[],
): Promise<boolean> {
  if (callers.length === 0) return false;
  if (callers.some(({ tenantField }) => tenantField) || emptyUntilMs.get(database) === 0) return true;
  return !isKnownEmpty(database) && (await readScopes(database)).size > 0;
}

function isKnownEmpty(database: Database): boolean {
  return realTime.monotonicMs() < (emptyUntilMs.get(database) ?? 0);
}

async function readScopes(database: Database): Promise<Map<string, DeclaredScope>> {
  const filter = { _id: { $regex: `^${SCOPE_ID_PREFIX}` } };
  const found = await scopesOf(database).find(filter).toArray();
  emptyUntilMs.set(database, found.length > 0 ? 0 : realTime.monotonicMs() + EMPTY_FOR_MS);
  return new Map(found.map((scope) => [scope.name, scope]));
}

function scopesOf(database: Database): Collection<DeclaredScope & { _id: string }> {
  return database.collection('cluster');
}
