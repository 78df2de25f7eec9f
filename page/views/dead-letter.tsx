/** Failed jobs by their error, so that one cause is mended and redriven at a time. */
import { type Answer, useAnswer } from '../api.js';
import { count, counted, headline } from '../format.js';
import { Act } from '../parts/actions.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Name, Time } from '../parts/values.js';
import { linkTo, literal } from '../route.js';

export function DeadLetter() {
  return (
    <>
      <Heading
        title="Dead letter"
        note="Jobs that failed for good, by error. Mend the cause, then redrive them."
      />
      <Loaded from={useAnswer('dead-letter')}>{(data) => <Groups {...data} />}</Loaded>
    </>
  );
}

function Groups({ total, estimated, groups }: Answer<'dead-letter'>) {
  return (
    <Card
      title={counted(total, 'failed job', estimated)}
      aside={
        total > 0 && <Act label="Redrive all" action={{ kind: 'redrive', filter: { status: 'failed' } }} />
      }
    >
      <Table
        rows={groups}
        keyOf={({ errorGroup }) => errorGroup}
        columns={[
          {
            title: 'Error',
            kind: 'main',
            cell: ({ name, error, errorGroup, exampleId }) => (
              <>
                <a href={linkTo('jobs', { status: 'failed', errorGroup })}>
                  <Name text={headline(error) || 'No message'} />
                </a>
                <small>
                  <bdi>{name}</bdi> ·{' '}
                  <a class="link" href={linkTo('job', { id: exampleId })}>
                    example
                  </a>
                </small>
              </>
            ),
          },
          {
            title: 'Jobs',
            kind: 'number',
            cell: (group) => <b class="red toned">{count(group.count, estimated)}</b>,
          },
          { title: 'First', kind: 'number', cell: ({ firstAt }) => <Time at={firstAt} /> },
          { title: 'Last', kind: 'number', cell: ({ lastAt }) => <Time at={lastAt} /> },
          {
            title: 'Actions',
            kind: 'buttons',
            cell: ({ name, error, errorGroup }) => (
              <Act
                about={headline(error)}
                action={{ kind: 'redrive', filter: { name: literal(name), errorGroup } }}
              />
            ),
          },
        ]}
      >
        <Empty icon="check" title="The dead letter is empty">
          A job comes here when it has no retries left.
        </Empty>
      </Table>
      {estimated && (
        <footer class="muted">
          Older jobs were sampled: counts are approximate, and a small group may be missing.
        </footer>
      )}
    </Card>
  );
}
