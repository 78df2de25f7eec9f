/** The Lanes view: each lane with its backlog, and buttons to pause, resume or drain the lane. */
import { type Answer, useAnswer } from '../api.js';
import { count, counted, span, sum } from '../format.js';
import { ActionButton } from '../parts/actions.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Badge, Name } from '../parts/values.js';
import { linkTo, literal } from '../route.js';

/** Sums the backlog over all priorities of one lane, or of all lanes if `lane` is undefined. */
export function totalOf(backlog: Answer<'lanes'>['backlog'], lane: string | undefined) {
  const parts = backlog.filter((part) => lane === undefined || part.lane === lane);
  const ages = parts.flatMap(({ oldestDueMs }) => oldestDueMs ?? []);
  return {
    parts,
    due: sum(parts, ({ due }) => due),
    waiting: sum(parts, ({ waiting }) => waiting),
    heldByLimit: sum(parts, ({ heldByLimit }) => heldByLimit),
    atWait: sum(parts, ({ atWait }) => atWait),
    running: sum(parts, ({ running }) => running),
    delayed: sum(parts, ({ delayed }) => delayed),
    paused: sum(parts, ({ paused }) => paused),
    oldestDueMs: ages.length > 0 ? Math.max(...ages) : undefined,
    estimated: parts.some(({ estimated }) => estimated),
  };
}

export function Lanes() {
  return (
    <>
      <Heading
        title="Lanes"
        note="Each lane is a separate queue. A paused lane accepts new jobs, but does not start any."
      />
      <Card>
        <Loaded from={useAnswer('lanes')}>{(data) => <LaneTable {...data} />}</Loaded>
      </Card>
    </>
  );
}

function LaneTable({ lanes, backlog }: Answer<'lanes'>) {
  return (
    <Table
      rows={lanes.map((lane) => ({ ...lane, ...totalOf(backlog, lane.name) }))}
      keyOf={({ name }) => name}
      columns={[
        {
          title: 'Lane',
          kind: 'main',
          cell: ({ name, nodes, parts }) => (
            <>
              <a href={linkTo('jobs', { lane: literal(name) })}>
                <Name text={name} />
              </a>
              <small>
                {counted(nodes.length, 'node')}
                {parts.map(
                  ({ priority, due, estimated }) => due > 0 && ` · ${count(due, estimated)} ${priority}`,
                )}
              </small>
            </>
          ),
        },
        {
          title: 'Status',
          cell: ({ pausedAt, nodes, buckets }) => (
            <Badge status={pausedAt ? 'paused' : nodes.length + buckets > 0 ? 'active' : 'no node'} />
          ),
        },
        { title: 'Due', kind: 'number', cell: ({ due, estimated }) => count(due, estimated) },
        { title: 'Oldest due job', kind: 'number', cell: ({ oldestDueMs }) => span(oldestDueMs) },
        {
          title: 'Held by a limit',
          kind: 'number',
          cell: ({ heldByLimit, estimated }) => count(heldByLimit, estimated),
        },
        {
          title: 'Waiting at a step',
          kind: 'number',
          cell: ({ atWait, estimated }) => count(atWait, estimated),
        },
        { title: 'Running', kind: 'number', cell: ({ running }) => count(running) },
        { title: 'Delayed', kind: 'number', cell: ({ delayed, estimated }) => count(delayed, estimated) },
        { title: 'Paused', kind: 'number', cell: ({ paused, estimated }) => count(paused, estimated) },
        {
          title: 'Actions',
          kind: 'buttons',
          cell: ({ name: lane, pausedAt }) => (
            <>
              <ActionButton action={{ kind: pausedAt ? 'resume_lane' : 'pause_lane', lane }} />
              <ActionButton action={{ kind: 'drain_lane', lane }} />
            </>
          ),
        },
      ]}
    >
      <Empty icon="lanes" title="No lanes yet">
        A lane appears here when a node serves the lane or a job is waiting in it.
      </Empty>
    </Table>
  );
}
