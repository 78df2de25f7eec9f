/** The parts of the page for an app with named instances: the picker, the overview of all, and the search for an id. */
import { type Answer, useAnswer } from '../api.js';
import { inLocalTime } from '../local-time.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { instance, linkToInstance } from '../route.js';

type Summary = Answer<'instances'>[number];

const STATUS = { up: ['green', 'Up'], down: ['red', 'Down'], silent: ['amber', 'Not responding'] } as const;
const FIGURES = { due: 'Due', waiting: 'Waiting', delayed: 'Delayed' } as const;
const FIELDS = Object.keys(FIGURES) as (keyof typeof FIGURES)[];

/** @param view - The view to open in the chosen instance. */
export function InstancePicker({ names, view }: { names: readonly string[]; view: string }) {
  return (
    <select
      aria-label="Instance"
      value={instance ?? 'default'}
      onChange={({ currentTarget }) => location.assign(linkToInstance(currentTarget.value, view))}
    >
      {names.map((name) => (
        <option value={name}>{name}</option>
      ))}
    </select>
  );
}

export function Instances() {
  return (
    <>
      <Heading title="All instances" note="The backlog and the findings of every instance." />
      <Loaded from={useAnswer('instances')}>
        {(all) => (
          <>
            <Backlogs all={all} />
            <Findings all={all} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Backlogs({ all }: { all: readonly Summary[] }) {
  const totals = FIELDS.map(
    (field) => `${all.reduce((sum, row) => sum + (row[field] ?? 0), 0).toLocaleString()} ${field}`,
  );
  const missing = unanswered(all);
  return (
    <Card title="Backlog" aside={`In total: ${totals.join(', ')}${missing && ` (without ${missing})`}`}>
      <Table
        rows={all}
        keyOf={({ name }) => name}
        columns={[
          { title: 'Instance', cell: ({ name }) => <a href={linkToInstance(name, '')}>{name}</a> },
          {
            title: 'Status',
            kind: 'main',
            cell: ({ status, error }) => (
              <>
                <span class={`legend ${STATUS[status][0]}`}>{STATUS[status][1]}</span> {error}
              </>
            ),
          },
          ...FIELDS.map((field) => ({
            title: FIGURES[field],
            kind: 'number' as const,
            cell: (row: Summary) => row[field]?.toLocaleString() ?? '–',
          })),
        ]}
      />
    </Card>
  );
}

function Findings({ all }: { all: readonly Summary[] }) {
  const rows = all.flatMap(({ name, findings = [] }) => findings.map((finding) => ({ name, finding })));
  const missing = unanswered(all);
  return (
    <Card title="Findings" aside={`In total: ${rows.length}${missing && ` (without ${missing})`}`}>
      <Table
        rows={rows}
        keyOf={(_, index) => index}
        columns={[
          { title: 'Instance', cell: ({ name }) => <a href={linkToInstance(name, '')}>{name}</a> },
          { title: 'Severity', cell: ({ finding }) => <span class="chip">{finding.severity}</span> },
          { title: 'Finding', kind: 'main', cell: ({ finding }) => inLocalTime(finding.sentence) },
        ]}
      >
        <Empty icon="info" title={missing ? 'The check is incomplete' : 'No findings'}>
          {missing && `These instances could not be checked: ${missing}.`}
        </Empty>
      </Table>
    </Card>
  );
}

/** Says that the chosen instance lacks a job. Another instance, which may be down, can still have the job. */
export function JobMissing({ sentence }: { sentence: string }) {
  const { data: session, fault } = useAnswer('session', {}, false);
  if (!session && !fault) return null;
  return (
    <Empty
      icon="list"
      title={session?.instances ? `Not in the instance ${instance ?? 'default'}` : 'Job not found'}
    >
      {sentence}
    </Empty>
  );
}

/** Looks for a job in the other instances. It shows nothing in an app with one unnamed instance. */
export function JobElsewhere({ id }: { id: string | undefined }) {
  return useAnswer('session', {}, false).data?.instances ? <FoundElsewhere id={id} /> : null;
}

function FoundElsewhere({ id }: { id: string | undefined }) {
  const { data: all = [] } = useAnswer('instances', { id });
  const found = all.find(({ hasJob }) => hasJob);
  if (found?.name === (instance ?? 'default')) return null;
  const missing = unanswered(all);
  if (!found && !missing) return null;
  return (
    <div class="notice amber" role="status">
      <p>
        {found ? (
          <a href={linkToInstance(found.name, 'job', { id })}>Open this job in the instance {found.name}</a>
        ) : (
          `The search is incomplete. These instances could not be searched: ${missing}.`
        )}
      </p>
    </div>
  );
}

function unanswered(all: readonly Summary[]): string {
  return all.flatMap(({ name, status }) => (status === 'up' ? [] : [name])).join(', ');
}
