/**
 * Implements `JobRecords.failedWorkflows`. The dead letter is scanned in the same windows as by a bulk action, and the
 * results of steps stay in the database.
 */
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import type {
  FailedWorkflow,
  FailedWorkflows,
  JobQuery,
  WorkflowPage,
} from '../../../store/jobs/job-control.js';
import { NOTES, ONCE, STARTED } from '../../../store/steps/step-store.js';
import { conditionOn, Parameters, tableOf, tablesOf } from '../query/find-jobs.js';
import { type PostgresSession, setForStep } from '../session.js';
import { progressOfBatches } from '../steps/batches.js';
import { matching, sourceOf } from './many-jobs.js';
import { batchIn } from './workflows.js';
import { hasRecord } from '../sql/step-facts.js';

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
  const parameters = new Parameters(session.offsetMs);
  const isFailedBatch = `r.kind = 'batch' and r.state = 'failed'`;
  const orOnce = alsoOnce ? ` or r.name = '${STARTED}' or r.name like '${ONCE}%'` : '';
  const condition = `d.version > ${HASHED_KEYS_MARK} and ${conditionOn('dead', query, parameters)}
     and ${hasRecord(schema, 'd.id', onlyParents ? `(${isFailedBatch}${orOnce})` : 'true')}`;
  const source = sourceOf(query, after);
  const { matched, last } = matching('dead', tableOf(schema, 'dead'), query, source, condition, parameters);
  const text = `
with matched as materialized (${matched})
select (${last})::text as last, (select json_strip_nulls(json_agg(w order by w.id)) from (
  select d.id, d.business_key as "businessKey",
         (select json_agg(json_build_object('name', r.name, 'no', r.no, 'kind', r.kind, 'state', r.state,
                   'value', case when r.kind = 'batch' or r.name = '${NOTES.escaped}' then r.value::text end))
            from ${schema}.step r where r.job_id = d.id) as records,
         (select json_agg(json_build_object('id', b.id, 'maxFailures', case when b.whole then b.max_failures else -1 end))
            from ${schema}.step r join ${schema}.batch b on b.id = any (array[${batchIn('r')}])
           where r.job_id = d.id and ${isFailedBatch}) as batches
    from ${schema}.dead_letter d where d.id = any (array(select id from matched))) w)::text as found`;
  const [row = {}] = await session.transaction(async (inside) => {
    await session.app(setForStep, ['0'], inside);
    return session.app({ text }, parameters.values, inside);
  });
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
