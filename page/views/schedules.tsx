/** The list of recurring schedules, and the view of a single schedule with its status, its actions and the outcomes of its occurrences. */
import type { ComponentChildren } from 'preact';
import { MAX_LIVE_COUNTED } from '../../lib/jobs/job-status.js';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { type Answer, useAnswer } from '../api.js';
import { counted, headline } from '../format.js';
import { ActionButton } from '../parts/actions.js';
import { Card, Empty, Heading, Loaded, Pager, Table } from '../parts/layout.js';
import { Badge, Hidden, JobLink, Name, Time } from '../parts/values.js';
import { linkTo, type ViewProps } from '../route.js';

type Row = Answer<'schedules'>['schedules'][number];

export function Schedules({ query: { after, search } }: ViewProps) {
  return (
    <>
      <Heading title="Schedules" note="Recurring jobs, with their last and next occurrences." />
      <ScheduleSearch key={search} shown={search} />
      <Card>
        <Loaded from={useAnswer('schedules', { after, search })}>
          {(page) => (
            <>
              <ScheduleTable schedules={page.schedules}>
                {search === undefined ? (
                  <Empty icon="clock" title="No schedules">
                    Add <code>@Recurring</code> to a method to create a schedule.
                  </Empty>
                ) : (
                  <Empty icon="clock" title="No schedules match this search" />
                )}
              </ScheduleTable>
              <Pager
                first={after && linkTo('schedules', { search })}
                next={page.after && linkTo('schedules', { after: page.after, search })}
              />
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

function ScheduleSearch({ shown }: { shown: string | undefined }) {
  const submit = (event: Event): void => {
    event.preventDefault();
    const search = new FormData(event.currentTarget as HTMLFormElement).get('search') as string;
    location.assign(linkTo('schedules', { search }));
  };
  return (
    <form class="filters" role="search" onSubmit={submit}>
      <label>
        Id, name or job name
        <input name="search" type="search" autocomplete="off" defaultValue={shown} />
      </label>
      <button>Search</button>
      {shown !== undefined && (
        <a class="button" href={linkTo('schedules')}>
          All schedules
        </a>
      )}
    </form>
  );
}

function ScheduleTable({
  schedules,
  children,
  onDeleted,
}: {
  schedules: readonly Row[];
  children?: ComponentChildren;
  onDeleted?: () => void;
}) {
  return (
    <Table
      rows={schedules}
      keyOf={({ id }) => id}
      columns={[
        {
          title: 'Schedule',
          kind: 'main',
          cell: ({ id, name, owner, job, liveJobs, fault, dormant, dormantSince }) => (
            <>
              <a href={linkTo('schedule', { id })}>
                <Name text={id} />
              </a>
              <small>
                {name !== id && (
                  <>
                    <bdi>{name}</bdi>
                    {' · '}
                  </>
                )}
                <bdi>{owner ?? job.name}</bdi>
                {liveJobs > 0 &&
                  ` · ${liveJobs >= MAX_LIVE_COUNTED ? 'at least ' : ''}${counted(liveJobs, 'live job')}`}
              </small>
              {dormant && (
                <small>
                  No live node declares this schedule
                  {dormantSince && (
                    <>
                      {' · last declared '}
                      <Time at={dormantSince} />
                    </>
                  )}
                </small>
              )}
              {fault && (
                <p class="red toned">{fault === HIDDEN ? <Hidden what="Error" /> : headline(fault)}</p>
              )}
            </>
          ),
        },
        { title: 'Status', cell: (schedule) => <Badge status={statusOf(schedule)} /> },
        {
          title: 'Timing',
          cell: ({ expression, timeZone, scope, from, until }) => (
            <>
              <span class="mono">
                <Name text={expression} />
              </span>
              <small>
                {timeZone}
                {scope === 'node' && ' · on each node'}
              </small>
              <Dates from={from} until={until} />
            </>
          ),
        },
        {
          title: 'Last occurrence',
          kind: 'number',
          cell: ({ lastOccurrence }) => <Time at={lastOccurrence} />,
        },
        {
          title: 'Next occurrence',
          kind: 'number',
          cell: ({ nextOccurrence, paused, dormant }) => (
            <Time at={paused || dormant ? undefined : nextOccurrence} />
          ),
        },
        {
          title: 'Actions',
          kind: 'buttons',
          cell: ({ id, paused, fault, scope, ended, dormant }) => (
            <>
              {scope !== 'node' && !dormant && <ActionButton action={{ kind: 'run_schedule', id }} />}
              {(paused || !ended) && (
                <ActionButton action={{ kind: paused || fault ? 'resume_schedule' : 'pause_schedule', id }} />
              )}
              {dormant && <ActionButton action={{ kind: 'delete_schedule', id }} onDone={onDeleted} />}
            </>
          ),
        },
      ]}
    >
      {children}
    </Table>
  );
}

function Dates({ from, until }: Pick<Row, 'from' | 'until'>) {
  return (
    <>
      {from && (
        <small>
          from <Time at={from} exact />
        </small>
      )}
      {until && (
        <small>
          until <Time at={until} exact />
        </small>
      )}
    </>
  );
}

function statusOf({ dormant, ended, fault, paused, enabled, handlerMissing }: Row): string {
  if (dormant) return 'dormant';
  if (ended) return 'ended';
  if (fault) return 'broken';
  if (!enabled) return 'disabled';
  if (paused) return 'paused';
  return handlerMissing ? 'no handler' : 'active';
}

export function Schedule({ query: { id } }: ViewProps) {
  // A failure is not shown twice, because the card of the occurrences reports it.
  const schedule = useAnswer('schedule', { id }).data?.schedule;
  return (
    <>
      <Heading title={<Name text={id} />} note="The status of this schedule, and its last 50 occurrences." />
      {schedule && (
        <Card>
          <ScheduleTable schedules={[schedule]} onDeleted={() => location.replace(linkTo('schedules'))} />
        </Card>
      )}
      <Card title="Occurrences">
        <Loaded from={useAnswer('occurrences', { id })}>
          {(occurrences) => (
            <Table
              rows={occurrences}
              keyOf={({ scheduledFor }) => scheduledFor}
              columns={[
                { title: 'Scheduled for', cell: ({ scheduledFor }) => <Time at={scheduledFor} exact /> },
                {
                  title: 'Outcome',
                  cell: ({ outcome, jobStatus }) => <Badge status={jobStatus ?? outcome} />,
                },
                {
                  title: 'Job',
                  kind: 'main',
                  cell: ({ jobId, heldBy, count }) => (
                    <>
                      {jobId ? <JobLink id={jobId} /> : `${counted(count, 'occurrence')} without a job`}
                      {heldBy && (
                        <small>
                          The business key was held by <JobLink id={heldBy} />
                        </small>
                      )}
                    </>
                  ),
                },
                { title: 'Started by', cell: ({ triggered }) => (triggered ? 'manual trigger' : 'schedule') },
              ]}
            >
              <Empty icon="clock" title="No occurrences recorded" />
            </Table>
          )}
        </Loaded>
      </Card>
    </>
  );
}
