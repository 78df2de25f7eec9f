/**
 * Implements `JobRecords.failedWorkflows` and `JobRecords.failedInBatches`. The dead letter is scanned in the same windows
 * as by a bulk action, and the results of steps stay in the database.
 */
import { MAX_BATCH_JOBS } from '../../../jobs/definition/batches.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import type {
  FailedInBatch,
  FailedWorkflow,
  FailedWorkflows,
  JobQuery,
  WorkflowPage,
} from '../../../store/jobs/job-control.js';
import { NOTES } from '../../../store/steps/step-store.js';
import { conditionOn, keptFor, Parameters, tableOf, tablesOf } from '../query/find-jobs.js';
import { indexScans, type PostgresSession } from '../session.js';
import { progressOfBatches } from '../steps/batches.js';
import { matching, sourceOf } from './many-jobs.js';
import { withTail } from '../sql/derived-ids.js';
import { parseRows } from '../sql/statements.js';
import { batchIn, hasRecord, isOnceNote } from '../sql/step-facts.js';

type Found = Omit<FailedWorkflow, 'batches'> & {
  readonly batches?: readonly Pick<FailedWorkflow['batches'][number], 'id' | 'maxFailures'>[];
};

export async function failedWorkflows(
  session: PostgresSession,
  query: JobQuery,
  { after, onlyParents, alsoOnce }: WorkflowPage,
): Promise<FailedWorkflows> {
  if (!tablesOf(query).includes('dead')) return { workflows: [], next: undefined };
  const { schema } = session;
  const parameters = new Parameters(session.schema, session.offsetMs);
  const isFailedBatch = `r.kind = 'batch' and r.state = 'failed'`;
  const orOnce = alsoOnce ? ` or ${isOnceNote('r')}` : '';
  const condition = `d.version > ${HASHED_KEYS_MARK} and ${conditionOn('dead', query, parameters)}
     and ${hasRecord(schema, 'd.id', onlyParents ? `(${isFailedBatch}${orOnce})` : 'true')}`;
  const source = sourceOf(query, after);
  const { matched, last } = matching('dead', tableOf(schema, 'dead'), query, source, condition, parameters);
  const text = `
with matched as materialized (${matched})
select (${last})::text as last, (select json_strip_nulls(json_agg(w order by w.id)) from (
  select d.id, d.business_key as "businessKey",
         (select json_agg(json_build_object('name', r.name, 'no', r.no, 'kind', r.kind, 'state', r.state, 'compensates', r.compensates,
                   'value', case when r.kind = 'batch' or r.name = '${NOTES.escaped}' then r.value::text end))
            from ${schema}.step r where r.job_id = d.id) as records,
         (select json_agg(json_build_object('id', b.id, 'maxFailures', case when b.whole then b.max_failures else -1 end))
            from ${schema}.step r join ${schema}.batch b on b.id = any (array[${batchIn('r')}])
           where r.job_id = d.id and ${isFailedBatch}) as batches
    from ${schema}.dead_letter d where d.id = any (array(select id from matched))) w)::text as found`;
  const [row = {}] = await session.withSetUp(indexScans('0', keptFor(query)), { text }, parameters.values);
  const found = JSON.parse((row['found'] as string | null) ?? '[]') as Found[];
  const ids = found.flatMap(({ batches = [] }) => batches.map(({ id }) => id));
  const progress = new Map(
    (ids.length > 0 ? await progressOfBatches(session, ids) : []).map((one) => [one.id, one]),
  );
  return {
    workflows: found.map(({ batches = [], ...job }) => ({
      ...job,
      batches: batches.flatMap((batch) => {
        const counts = progress.get(batch.id);
        return counts ? { ...counts, ...batch } : [];
      }),
    })),
    next: 'ids' in source ? source.next : ((row['last'] as string | null) ?? undefined),
  };
}

export async function failedInBatches(
  session: PostgresSession,
  batchIds: readonly string[],
  maxIds: number,
  tenant?: string,
): Promise<FailedInBatch[]> {
  const parameters = new Parameters(session.schema, session.offsetMs);
  const lastId = withTail('b.id', `lpad(to_hex(${MAX_BATCH_JOBS}), 8, '0')`);
  const failed = `${tableOf(session.schema, 'dead')}
    where d.id > b.id and d.id <= ${lastId} and ${conditionOn('dead', { tenant }, parameters)}`;
  const text = `
select json_strip_nulls(json_build_object('batchId', b.id, 'count', c.count,
         'ids', case when c.count <= ${parameters.add(maxIds, 'int')} then array(select d.id from ${failed}) end))::text as row
  from unnest(${parameters.add(batchIds, 'uuid[]')}) b (id) cross join lateral (select count(*) from ${failed}) c
 where c.count > 0`;
  return parseRows(await session.withSetUp(indexScans('0', 'plan'), { text }, parameters.values));
}
