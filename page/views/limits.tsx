/**
 * The list of all limits, and the view of a single limit with its keys. Both show the numbers of running and waiting
 * jobs, and buttons for actions.
 */
import {
  breakerText,
  limitRateText,
  numbersText,
  rateText,
  scopeText,
  statesOf,
} from '../../lib/admin/operator/limit-words.js';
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

export function Limit({ query: { name, key, tenant } }: ViewProps) {
  return (
    <Loaded from={useAnswer('limit', { name, key, tenant })}>
      {({ limit, keys }) => (
        <>
          <Heading
            title={<Name text={limit.name} />}
            note="The current usage of this limit, in total and per key."
          >
            {!limit.pausedAt &&
              !limit.heldUntil &&
              keys.some(({ heldUntil, breaker }) => heldUntil ?? breaker) && (
                <ActionButton
                  label={`${limit.breaker?.openKeys ? 'Close all breakers' : 'End all holds'}${tenant ? ' of this tenant' : ''}`}
                  action={{ kind: 'resume_limit', limit: limit.name, tenant }}
                />
              )}
          </Heading>
          <Card>
            <LimitTable limits={[limit]} />
          </Card>
          <Card
            title={(key ?? tenant) === undefined ? 'Busiest keys' : 'Selected key'}
            aside={<KeySearch key={JSON.stringify([tenant, key])} info={limit} shown={key} tenant={tenant} />}
          >
            <KeyTable info={limit} keys={keys} />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function LimitTable({ limits }: { limits: readonly Row[] }) {
  const each = (number: string | number | undefined, scope: string) => (
    <>
      {number ?? NONE}
      {number !== undefined && scope && <small>{scope}</small>}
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
          cell: ({ name, jobs, changed, changedKeys, declared, breaker }) => (
            <>
              <a href={linkTo('limit', { name })}>
                <Name text={name} />
              </a>
              <small>
                <Name text={`for ${jobs.join(', ')}`} />
              </small>
              {changed && <p class="muted">Declared in code: {numbersText(declared) || 'no maximum'}.</p>}
              {changedKeys && (
                <small>
                  {changedKeys === 1 ? '1 key has its' : `${count(changedKeys)} keys have their`} own values
                </small>
              )}
              {breaker && <small>Circuit breaker: {breakerText(breaker)}</small>}
            </>
          ),
        },
        {
          title: 'Status',
          cell: (limit) => <States states={statesOf(limit)} />,
        },
        {
          title: 'Concurrency',
          kind: 'number',
          cell: (one) => each(one.concurrency, scopeText(one.keyed.concurrency, one.perTenant)),
        },
        {
          title: 'Rate',
          kind: 'number',
          cell: (one) => each(limitRateText(one), scopeText(one.keyed.rateLimit, one.perTenant)),
        },
        ...columnsOfUse<Row>(limits, ({ name }) => ({ under: name })),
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

function States({ states }: { states: readonly string[] }) {
  return (
    <>
      {states.map((state) => (
        <div key={state}>
          <Badge status={state} />
        </div>
      ))}
    </>
  );
}

/**
 * The form's fields start empty, with the current values as placeholders. If a field stays empty, that setting is not
 * overridden.
 */
function numberFields({ concurrency, rateLimit }: Pick<Row, 'concurrency' | 'rateLimit'>) {
  return [
    { name: 'concurrency', label: 'Concurrency', hint: String(concurrency ?? 'no limit') },
    { name: 'rate', label: 'Rate', hint: rateText(rateLimit) ?? 'none (e.g. 100/1m)' },
  ] as const;
}

function LimitActions({ limit: { name: limit, ...now } }: { limit: Row }) {
  const isOpen = now.breaker?.openedAt !== undefined;
  return (
    <>
      {(isOpen || (now.pausedAt ?? now.heldUntil)) && (
        <ActionButton
          label={isOpen && !now.pausedAt ? 'Close breaker' : undefined}
          action={{ kind: 'resume_limit', limit }}
        />
      )}
      {!now.pausedAt && <ActionButton action={{ kind: 'pause_limit', limit }} />}
      {!now.pausedAt && !now.heldUntil && (
        <ActionButton action={{ kind: 'hold_limit', limit }} fields={HOLD_FIELDS} />
      )}
      <ActionButton action={{ kind: 'set_limit', limit }} fields={numberFields(now)} />
      {now.changed && <ActionButton action={{ kind: 'clear_limit', limit }} />}
    </>
  );
}

/**
 * Returns the usage columns that the limit table and the key table share.
 * @param filterOf - Returns the job filter that selects the jobs of a row.
 */
function columnsOfUse<Use extends Row | KeyRow>(
  rows: readonly Use[],
  filterOf: (row: Use) => Query,
): Column<Use>[] {
  const jobs = (row: Use, status: 'running' | 'waiting', isEstimate = false) =>
    row[status] === 0 ? (
      0
    ) : (
      <a class="link" href={linkTo('jobs', { ...filterOf(row), status })}>
        {count(row[status], isEstimate)}
      </a>
    );
  const usedCost: Column<Use> = {
    title: 'Used cost',
    kind: 'number',
    cell: ({ usedCost: used }) => used?.toLocaleString('en', { maximumFractionDigits: 6 }) ?? NONE,
  };
  return [
    ...(rows.some((row) => row.usedCost !== undefined) ? [usedCost] : []),
    { title: 'Running', kind: 'number', cell: (row) => jobs(row, 'running') },
    { title: 'Waiting', kind: 'number', cell: (row) => jobs(row, 'waiting', row.approximate) },
    { title: 'Earliest start', kind: 'number', cell: ({ nextFreeAt }) => <Time at={nextFreeAt} /> },
  ];
}

function KeySearch({ info, shown, tenant }: { info: Row } & Record<'shown' | 'tenant', string | undefined>) {
  const limit = info.name;
  const submit = (event: Event): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const text = (field: string) => (form.get(field) ?? '') as string;
    location.assign(linkTo('limit', { name: limit, key: text('key'), tenant: text('tenant') }));
  };
  return (
    <form class="row" role="search" onSubmit={submit}>
      {info.perTenant && (
        <input
          name="tenant"
          aria-label="Tenant"
          placeholder="Tenant"
          autocomplete="off"
          defaultValue={tenant}
        />
      )}
      <input name="key" aria-label="Key" placeholder="Key" autocomplete="off" defaultValue={shown} />
      <button>Search</button>
      {(shown ?? tenant) !== undefined && (
        <a class="button" href={linkTo('limit', { name: limit })}>
          All keys
        </a>
      )}
    </form>
  );
}

function KeyTable({ info, keys }: { info: Row; keys: readonly KeyRow[] }) {
  const { name: limit, keyed } = info;
  // A job's own limit has no key function if its keys come from the enqueue option `limitKey`.
  const takesAny = !keyed.concurrency && !keyed.rateLimit;
  const fieldsOf = ({ key, changed }: KeyRow) =>
    numberFields({
      concurrency: changed?.concurrency ?? info.concurrency,
      rateLimit: changed?.rateLimit ?? info.rateLimit,
    }).filter(({ name }) => takesAny || keyed[name === 'rate' ? 'rateLimit' : name] === !!key);
  return (
    <Table
      rows={keys}
      keyOf={({ key, tenant }) => JSON.stringify([tenant, key])}
      columns={[
        {
          title: 'Key',
          kind: 'main',
          cell: ({ key, tenant, heldBy, changed }) => (
            <>
              {tenant ? (
                <Name text={key ? `${key} of tenant ${tenant}` : `Tenant ${tenant}`} />
              ) : key ? (
                <Name text={key} />
              ) : (
                <span class="muted">Jobs without a key</span>
              )}
              {changed && <small>Own values: {numbersText(changed)}</small>}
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
          cell: (row) => <States states={statesOf(row).filter((state) => state !== 'active')} />,
        },
        ...columnsOfUse<KeyRow>(keys, ({ key, tenant }) => ({ under: limit, tenant, limitKey: key })),
        {
          title: 'Actions',
          kind: 'buttons',
          cell: (row) => {
            const { key, tenant, heldBy, heldUntil, breaker, changed } = row;
            const target = { limit, key: key || undefined, tenant };
            const isOne = !!(tenant ?? key);
            return (
              <>
                {heldBy && <ActionButton action={{ kind: 'unblock_limit', ...target }} />}
                {isOne && (heldUntil ?? breaker) && (
                  <ActionButton
                    label={breaker && 'Close breaker'}
                    action={{ kind: 'resume_limit', ...target }}
                  />
                )}
                {isOne && <ActionButton action={{ kind: 'hold_limit', ...target }} fields={HOLD_FIELDS} />}
                {isOne && <ActionButton action={{ kind: 'set_limit', ...target }} fields={fieldsOf(row)} />}
                {changed && <ActionButton action={{ kind: 'clear_limit', ...target }} />}
              </>
            );
          },
        },
      ]}
    >
      <Empty icon="gauge" title="No keys with jobs" />
    </Table>
  );
}
