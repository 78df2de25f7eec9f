/**
 * The list of all limits, and the view of a single limit with its keys. Both show the numbers of running and waiting
 * jobs, and buttons for actions.
 */
import { numbersText, rateText, statesOf } from '../../lib/admin/operator/limit-words.js';
import { type Answer, useAnswer } from '../api.js';
import { count, NONE } from '../format.js';
import { ActionButton } from '../parts/actions.js';
import { Card, type Column, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Badge, JobLink, Name, Time } from '../parts/values.js';
import { linkTo, type Query, type ViewProps } from '../route.js';

type Row = Answer<'limits'>[number];
type KeyRow = Answer<'limit'>['keys'][number];

const HOLD_FIELDS = [{ name: 'duration', label: 'Duration', hint: '30s, 5m or 2h' }] as const;

export function Limits() {
  return (
    <>
      <Heading
        title="Limits"
        note="Cluster-wide limits on how many jobs may run at once (concurrency) or start per period (rate)."
      />
      <Card>
        <Loaded from={useAnswer('limits')}>{(limits) => <LimitTable limits={limits} />}</Loaded>
      </Card>
    </>
  );
}

export function Limit({ query: { name, key } }: ViewProps) {
  return (
    <Loaded from={useAnswer('limit', { name, key })}>
      {({ limit, keys }) => (
        <>
          <Heading
            title={<Name text={limit.name} />}
            note="The current usage of this limit, in total and per key."
          >
            {!limit.pausedAt && !limit.heldUntil && keys.some(({ heldUntil }) => heldUntil) && (
              <ActionButton label="End all holds" action={{ kind: 'resume_limit', limit: limit.name }} />
            )}
          </Heading>
          <Card>
            <LimitTable limits={[limit]} />
          </Card>
          <Card
            title={key === undefined ? 'Busiest keys' : 'Selected key'}
            aside={<KeySearch key={key} limit={limit.name} shown={key} />}
          >
            <KeyTable limit={limit.name} keys={keys} />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function LimitTable({ limits }: { limits: readonly Row[] }) {
  const each = (number: string | number | undefined, isKeyed: boolean) => (
    <>
      {number ?? NONE}
      {number !== undefined && isKeyed && <small>per key</small>}
    </>
  );
  return (
    <Table
      rows={limits}
      keyOf={({ name }) => name}
      columns={[
        {
          title: 'Limit',
          kind: 'main',
          cell: ({ name, jobs, changed, declared }) => (
            <>
              <a href={linkTo('limit', { name })}>
                <Name text={name} />
              </a>
              <small>
                <Name text={`for ${jobs.join(', ')}`} />
              </small>
              {changed && <p class="muted">Declared in code: {numbersText(declared)}.</p>}
            </>
          ),
        },
        {
          title: 'Status',
          cell: (limit) =>
            statesOf(limit).map((state) => (
              <div key={state}>
                <Badge status={state} />
              </div>
            )),
        },
        { title: 'Concurrency', kind: 'number', cell: (one) => each(one.concurrency, one.keyed.concurrency) },
        { title: 'Rate', kind: 'number', cell: (one) => each(rateText(one.rateLimit), one.keyed.rateLimit) },
        ...columnsOfUse<Row>(({ name }) => ({ under: name })),
        { title: 'Actions', kind: 'buttons', cell: (limit) => <LimitActions limit={limit} /> },
      ]}
    >
      <Empty icon="gauge" title="No limits">
        Set <code>concurrency</code>, <code>rateLimit</code> or <code>limits</code> on a job definition. The
        limit appears here once a worker has started.
      </Empty>
    </Table>
  );
}

function LimitActions({ limit: { name: limit, ...now } }: { limit: Row }) {
  // The form's fields start empty, with the limit's current values as placeholders. If a field stays empty, that
  // setting is not overridden.
  const numbers = [
    { name: 'concurrency', label: 'Concurrency', hint: String(now.concurrency ?? 'no limit') },
    { name: 'rate', label: 'Rate', hint: rateText(now.rateLimit) ?? 'none (e.g. 100/1m)' },
  ] as const;
  return (
    <>
      {(now.pausedAt ?? now.heldUntil) && <ActionButton action={{ kind: 'resume_limit', limit }} />}
      {!now.pausedAt && <ActionButton action={{ kind: 'pause_limit', limit }} />}
      {!now.pausedAt && !now.heldUntil && (
        <ActionButton action={{ kind: 'hold_limit', limit }} fields={HOLD_FIELDS} />
      )}
      <ActionButton action={{ kind: 'set_limit', limit }} fields={numbers} />
      {now.changed && <ActionButton action={{ kind: 'clear_limit', limit }} />}
    </>
  );
}

/**
 * Returns the usage columns that the limit table and the key table share.
 * @param filterOf - Returns the job filter that selects the jobs of a row.
 */
function columnsOfUse<Use extends Row | KeyRow>(filterOf: (row: Use) => Query): Column<Use>[] {
  const jobs = (row: Use, status: 'running' | 'waiting', isEstimate = false) =>
    row[status] === 0 ? (
      0
    ) : (
      <a class="link" href={linkTo('jobs', { ...filterOf(row), status })}>
        {count(row[status], isEstimate)}
      </a>
    );
  return [
    { title: 'Running', kind: 'number', cell: (row) => jobs(row, 'running') },
    { title: 'Waiting', kind: 'number', cell: (row) => jobs(row, 'waiting', row.approximate) },
    { title: 'Earliest start', kind: 'number', cell: ({ nextFreeAt }) => <Time at={nextFreeAt} /> },
  ];
}

function KeySearch({ limit, shown }: { limit: string; shown: string | undefined }) {
  const submit = (event: Event): void => {
    event.preventDefault();
    const key = new FormData(event.currentTarget as HTMLFormElement).get('key') as string;
    location.assign(linkTo('limit', { name: limit, key }));
  };
  return (
    <form class="row" role="search" onSubmit={submit}>
      <input name="key" aria-label="Key" placeholder="Key" autocomplete="off" defaultValue={shown} />
      <button>Search</button>
      {shown !== undefined && (
        <a class="button" href={linkTo('limit', { name: limit })}>
          All keys
        </a>
      )}
    </form>
  );
}

function KeyTable({ limit, keys }: { limit: string; keys: readonly KeyRow[] }) {
  return (
    <Table
      rows={keys}
      keyOf={({ key }) => key}
      columns={[
        {
          title: 'Key',
          kind: 'main',
          cell: ({ key, heldBy }) => (
            <>
              {key ? <Name text={key} /> : <span class="muted">Jobs without a key</span>}
              {heldBy && (
                <small>
                  Blocked by job <JobLink id={heldBy} />
                </small>
              )}
            </>
          ),
        },
        {
          title: 'Status',
          cell: ({ heldBy, heldUntil }) =>
            (heldBy ?? heldUntil) && <Badge status={heldBy ? 'blocked' : 'held'} />,
        },
        ...columnsOfUse<KeyRow>(({ key }) => ({ under: limit, limitKey: key })),
        {
          title: 'Actions',
          kind: 'buttons',
          cell: ({ key, heldBy, heldUntil }) => (
            <>
              {heldBy && <ActionButton action={{ kind: 'unblock_limit', limit, key: key || undefined }} />}
              {key && heldUntil && <ActionButton action={{ kind: 'resume_limit', limit, key }} />}
              {key && <ActionButton action={{ kind: 'hold_limit', limit, key }} fields={HOLD_FIELDS} />}
            </>
          ),
        },
      ]}
    >
      <Empty icon="gauge" title="No keys with jobs" />
    </Table>
  );
}
