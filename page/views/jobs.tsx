/**
 * The Jobs view: the jobs that match a filter, newest first. Actions apply to the selected jobs or to all matching
 * jobs.
 */
import { useContext, useState } from 'preact/hooks';
import { splitList } from '../../lib/support/input/list-text.js';
import { dueTime } from '../../lib/admin/operator/step-words.js';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { type Answer, useAnswer } from '../api.js';
import { between, counted, escapeDirection, headline, matches, sum } from '../format.js';
import { TIME_ZONE } from '../local-time.js';
import { ActionButton, kindsFor, MayAct, sightingOf, verbOf } from '../parts/actions.js';
import { Card, type Column, Empty, Heading, Loaded, Pager, Table } from '../parts/layout.js';
import { Badge, Hidden, JobLink, Name, Tags, Time } from '../parts/values.js';
import { WaitsFor } from '../parts/waiting.js';
import { linkTo, literal, type Query, queryText, type ViewProps } from '../route.js';
import { JobFilters } from './job-filters.js';
import { ContinueSearch } from './continue-search.js';
import { type StatusCounts, StatusTabs, useStatusCounts } from './status-tabs.js';
import { BatchBar } from './timeline.js';

type Page = Answer<'jobs'>;
type Row = Page['jobs'][number];

const MAX_TAGS = 3;

const COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Status',
    cell: ({ status, undoing, held }) => (
      <>
        <Badge status={status} /> {held && <Badge status="held" />}
        {undoing && <small>being undone</small>}
      </>
    ),
  },
  {
    title: 'Lane',
    cell: ({ lane, priority }) => (
      <>
        <Name text={lane} />
        {priority !== 'normal' && <small>{priority} priority</small>}
      </>
    ),
  },
  { title: 'Executions', kind: 'number minor', cell: ({ executions }) => executions },
  { title: 'Duration', kind: 'number minor', cell: ({ begunAt, endedAt }) => between(begunAt, endedAt) },
  {
    title: 'Time',
    kind: 'number',
    cell: ({ status, scheduledAt, begunAt, endedAt }) => {
      const [word, at] = endedAt
        ? ['ended', endedAt]
        : status === 'running' && begunAt
          ? ['started', begunAt]
          : ['due', dueTime({ scheduledAt })];
      return (
        <>
          {at && <span class="muted">{word}</span>} <Time at={at} />
        </>
      );
    },
  },
];

export function Jobs({ query }: ViewProps) {
  const { cursor, ...filter } = query;
  const page = useAnswer('jobs', query);
  const counts = useStatusCounts(filter, cursor ? undefined : page.data);
  const seen = (valuesOf: (job: Row) => readonly string[]): string[] =>
    page.data?.jobs.flatMap(valuesOf).map(literal) ?? [];
  return (
    <>
      <Heading
        title="Jobs"
        note={`Newest jobs first. All times, including those in filters, are in ${TIME_ZONE}.`}
      />
      <JobFilters
        filter={filter}
        seen={{
          lane: seen((job) => [job.lane]),
          tag: seen((job) => job.tags),
          tenant: page.data?.jobs.flatMap(({ tenant }) => tenant ?? []),
        }}
      />
      <StatusTabs filter={filter} counts={counts} />
      {filter['batch'] && <Batch id={filter['batch']} />}
      <Card>
        <Loaded from={page}>
          {(data) => (
            <List key={queryText(query)} fresh={data} filter={filter} cursor={cursor} counts={counts} />
          )}
        </Loaded>
      </Card>
    </>
  );
}

function Batch({ id }: { id: string }) {
  const { data } = useAnswer('batch', { id });
  if (!data) return null;
  return (
    <Card
      title="Batch"
      aside={
        <>
          {data.parentId && (
            <small>
              of job <JobLink id={data.parentId} />
            </small>
          )}
          <Badge status={data.status} />
        </>
      }
    >
      <div class="row batch">
        <BatchBar {...data} />
      </div>
    </Card>
  );
}

function List({
  fresh,
  filter,
  cursor,
  counts,
}: {
  fresh: Page;
  filter: Query;
  cursor: string | undefined;
  counts: StatusCounts;
}) {
  // The list stops updating while jobs are selected, so that an action never affects a job that is no longer shown.
  const [selection, setSelection] = useState<{ page: Page; picked: readonly Row[] }>();
  const { page, picked } = selection ?? { page: fresh, picked: [] };
  const pick = (rows: readonly Row[]): void =>
    setSelection(rows.length > 0 ? { page, picked: rows } : undefined);
  const isFiltered = queryText(filter) !== '';
  const target = selection ? { id: picked.map(({ id }) => id).join() } : filter;
  const checkboxes: Column<Row> = {
    title: 'Select',
    kind: 'pick',
    cell: (job) => (
      <input
        type="checkbox"
        aria-label={`Select job ${job.id}`}
        checked={picked.includes(job)}
        onChange={({ currentTarget }) =>
          pick(currentTarget.checked ? [...picked, job] : picked.filter((one) => one !== job))
        }
      />
    ),
  };
  if (page.jobs.length === 0) {
    return isFiltered ? (
      <ContinueSearch filter={{ ...filter, cursor }} from={page} />
    ) : (
      <Empty icon="list" title="No jobs yet">
        A job appears here as soon as it is enqueued.
      </Empty>
    );
  }
  return (
    <>
      <header class="toolbar">
        <h2>
          {selection ? (
            `${picked.length} selected`
          ) : page.cursor || cursor ? (
            <Total status={filter['status']} counts={counts} atLeast={page.jobs.length} />
          ) : (
            counted(page.jobs.length, 'job')
          )}
        </h2>
        <div class="row">
          {selection && (
            <button class="plain" onClick={() => pick([])}>
              Deselect
            </button>
          )}
          {kindsFor(selection || !isFiltered ? picked : page.jobs).map((kind) => (
            <ActionButton
              key={kind}
              action={{ kind, filter: target }}
              sighting={selection && sightingOf(kind, picked)}
              label={verbOf(kind, selection ? 'selected' : 'all')}
              onDone={() => pick([])}
            />
          ))}
        </div>
      </header>
      <Table
        rows={page.jobs}
        keyOf={({ id }) => id}
        columns={[
          useContext(MayAct) && checkboxes,
          { title: 'Job', kind: 'main', cell: (job) => <Summary job={job} filter={filter} /> },
          page.jobs.some(({ tenant }) => tenant) && {
            title: 'Tenant',
            cell: ({ tenant }) =>
              tenant && (
                <a href={linkTo('jobs', { ...filter, tenant })}>
                  <Name text={tenant} />
                </a>
              ),
          },
          ...COLUMNS,
        ]}
      />
      {page.partial && (
        <footer class="muted">
          The search stopped early to limit database load. The next page continues with older jobs.
        </footer>
      )}
      <Pager
        first={cursor && linkTo('jobs', filter)}
        next={page.cursor && linkTo('jobs', { ...filter, cursor: page.cursor })}
      />
    </>
  );
}

function Summary({ job, filter }: { job: Row; filter: Query }) {
  const { id, name, tags, payloadPreview, hasLargePayload, error, cancelReason, status, waitingFor } = job;
  return (
    <>
      <div class="summary">
        <div>
          <a href={linkTo('job', { id })}>
            <Name text={name} />
          </a>
          {tags.length > 0 && (
            <Tags tags={tags} max={MAX_TAGS} link={(tag) => linkTo('jobs', withTag(filter, tag))} />
          )}
        </div>
        <small class="mono id">{id}</small>
      </div>
      {payloadPreview === HIDDEN && (
        <small>
          <Hidden what="Payload" />
        </small>
      )}
      {payloadPreview !== undefined && payloadPreview !== HIDDEN && (
        <small class="mono payload cut" title={escapeDirection(payloadPreview)}>
          {escapeDirection(payloadPreview)}
        </small>
      )}
      {hasLargePayload && <small>The payload is too large for a preview.</small>}
      {cancelReason && (
        <small class="cut">
          {cancelReason === HIDDEN ? (
            <Hidden what="Reason for canceling" />
          ) : (
            <bdi>Canceled: {cancelReason}</bdi>
          )}
        </small>
      )}
      {error && !cancelReason && status !== 'succeeded' && (
        <small class="cut">
          {error === HIDDEN ? <Hidden what="Error" /> : <bdi class="red toned">{headline(error)}</bdi>}
        </small>
      )}
      {waitingFor && (
        <small>
          Waiting for <WaitsFor reason={waitingFor} />
          {waitingFor.behind?.[0] && (
            <>
              , behind <JobLink id={waitingFor.behind[0]} />
            </>
          )}
        </small>
      )}
    </>
  );
}

/** Narrows a filter to the jobs that also have this tag. */
function withTag(filter: Query, tag: string): Query {
  const tags = new Set([...splitList(filter['tag'] ?? '').filter(Boolean), tag]);
  return { ...filter, tag: [...tags].map(literal).join(', ') };
}

/** Shows the number of matching jobs. It uses the counts of the tabs, so that the two never differ. */
function Total({
  status = 'all',
  counts,
  atLeast,
}: {
  status: string | undefined;
  counts: StatusCounts;
  atLeast: number;
}) {
  const parts = [...new Set(status.split(','))].map((one) => counts.get(one));
  if (parts.includes(undefined)) return <>Jobs</>;
  const total = sum(parts, (part) => part?.count ?? 0);
  const isEstimated = parts.some((part) => part?.estimated);
  if (total < atLeast || (isEstimated && total === atLeast)) return <>At least {counted(atLeast, 'job')}</>;
  return <>{isEstimated ? `${matches(total, true)} jobs` : counted(total, 'job')}</>;
}
