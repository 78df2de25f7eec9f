/**
 * The Nodes view: the nodes and their buckets. A node that leaves while the view is open stays in the list with the
 * status "gone".
 */
import { useRef } from 'preact/hooks';
import { type Answer, useAnswer } from '../api.js';
import { count, counted, span } from '../format.js';
import { ActionButton } from '../parts/actions.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Badge, Name, Time } from '../parts/values.js';

type Cluster = Answer<'nodes'>;

const MAX_GONE_NODES = 10;
const ENCRYPTION_WORDS = {
  encrypted: 'encrypts',
  waiting: 'encryption waits for other nodes',
  plain: 'only decrypts',
  blocked: 'encryption key unavailable',
  starting: 'encryption is starting',
};

export function Nodes() {
  return (
    <>
      <Heading
        title="Nodes"
        note="A node is a process that runs jobs. A bucket holds the jobs that a node has claimed from one lane."
      />
      <Loaded from={useAnswer('nodes', {}, 3_000)}>
        {(cluster) => (
          <>
            <Card title={counted(cluster.nodes.length, 'node')}>
              <NodeTable {...cluster} />
            </Card>
            <Card title={counted(cluster.buckets.length, 'bucket')}>
              <BucketTable {...cluster} />
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}

function NodeTable({ nodes }: Cluster) {
  const seen = useRef(nodes);
  const gone = seen.current
    .filter(({ id }) => !nodes.some((node) => node.id === id))
    .slice(0, MAX_GONE_NODES);
  seen.current = [...nodes, ...gone];
  return (
    <Table
      rows={[...nodes, ...gone.map((node) => ({ ...node, status: 'gone', running: 0 }))]}
      keyOf={({ id }) => id}
      columns={[
        {
          title: 'Node',
          kind: 'main',
          cell: ({ id, host, pid, version, handlers, encryption }) => (
            <>
              <b>
                <Name text={id} />
              </b>
              <small title={handlers.join('\n')}>
                <bdi>{host}</bdi> · pid {pid} · v{version} · {counted(handlers.length, 'handler')}
                {encryption && ` · ${ENCRYPTION_WORDS[encryption]}`}
              </small>
            </>
          ),
        },
        {
          title: 'Status',
          cell: ({ status, drainedAt, warning }) =>
            warning && status !== 'gone' ? (
              <span title={warning}>
                <Badge status="missed heartbeats" />
              </span>
            ) : (
              <Badge status={status === 'alive' && drainedAt ? 'drained' : status} />
            ),
        },
        { title: 'Running', kind: 'number', cell: ({ running }) => count(running) },
        { title: 'Event loop lag', kind: 'number', cell: ({ lagMs }) => span(lagMs) },
        {
          title: 'Heartbeat',
          kind: 'number',
          cell: ({ status, heartbeatAt, heartbeatAgeMs }) =>
            status === 'gone' ? <Time at={heartbeatAt} /> : `${span(heartbeatAgeMs, 0)} ago`,
        },
        { title: 'Started', kind: 'number', cell: ({ startedAt }) => <Time at={startedAt} /> },
        {
          title: 'Actions',
          kind: 'buttons',
          cell: ({ id, status, drainedAt }) =>
            status === 'alive' && (
              <ActionButton action={{ kind: drainedAt ? 'undrain_node' : 'drain_node', id }} />
            ),
        },
      ]}
    >
      <Empty icon="server" title="No node is running">
        Jobs wait until a process with their handlers starts.
      </Empty>
    </Table>
  );
}

function BucketTable({ buckets }: Cluster) {
  return (
    <Table
      rows={buckets}
      keyOf={({ id }) => id}
      columns={[
        {
          title: 'Lane',
          kind: 'main',
          cell: ({ id, lane, kind, priority, drainer }) => (
            <>
              <b>
                <Name text={lane} />
              </b>
              <small>
                {kind} bucket {id} · {priority ?? 'any'} priority
                {drainer && ` · being rescued by ${drainer.id}`}
              </small>
            </>
          ),
        },
        { title: 'Node', cell: ({ node }) => <Name text={node.id} /> },
        {
          title: 'Status',
          cell: ({ status, lanePaused }) => (
            <Badge status={status === 'active' && lanePaused ? 'paused' : status} />
          ),
        },
        { title: 'Started', kind: 'number', cell: ({ begun }) => count(begun) },
        { title: 'Claimed ahead', kind: 'number', cell: ({ buffered }) => count(buffered) },
        { title: 'Longest running', kind: 'number', cell: ({ oldestBegunMs }) => span(oldestBegunMs) },
        {
          title: 'Actions',
          kind: 'buttons',
          cell: ({ id, status }) =>
            status === 'active' && <ActionButton action={{ kind: 'drain_bucket', id }} />,
        },
      ]}
    >
      <Empty icon="tray" title="No buckets">
        A node opens a bucket for each lane that it serves, unless the node is drained.
      </Empty>
    </Table>
  );
}
