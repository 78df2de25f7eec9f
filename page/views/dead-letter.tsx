/** The Dead letter view: failed jobs grouped by error, so that the user can fix one cause and then redrive its jobs. */
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { type Answer, useAnswer } from '../api.js';
import { count, counted, headline } from '../format.js';
import { ActionButton } from '../parts/actions.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Messages } from '../parts/messages.js';
import { Hidden, Name, Time } from '../parts/values.js';
import { linkTo, literal } from '../route.js';

export function DeadLetter() {
  return (
    <>
      <Heading
        title="Dead letter"
        note="Jobs that failed permanently, grouped by error. Fix the cause and redrive the jobs, or discard them."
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
        total > 0 && (
          <>
            <ActionButton label="Redrive all" action={{ kind: 'redrive', filter: { status: 'failed' } }} />
            <ActionButton label="Discard all" action={{ kind: 'discard', filter: { status: 'failed' } }} />
          </>
        )
      }
    >
      <Table
        rows={groups}
        keyOf={({ errorGroup }) => errorGroup}
        columns={[
          {
            title: 'Error',
            kind: 'main',
            cell: ({ name, error, errorGroup, exampleId, messages, count: jobs }) => (
              <>
                <a href={linkTo('jobs', { status: 'failed', errorGroup })}>
                  {error === HIDDEN ? (
                    <Hidden what="Error" />
                  ) : (
                    <Name text={headline(error) || 'No message'} />
                  )}
                </a>
                <small>
                  <bdi>{name}</bdi> ·{' '}
                  <a class="link" href={linkTo('job', { id: exampleId })}>
                    example job
                  </a>
                </small>
                <Messages messages={messages} total={jobs} />
              </>
            ),
          },
          {
            title: 'Jobs',
            kind: 'number',
            cell: (group) => <b class="red toned">{count(group.count, estimated)}</b>,
          },
          { title: 'First failed', kind: 'number', cell: ({ firstAt }) => <Time at={firstAt} /> },
          { title: 'Last failed', kind: 'number', cell: ({ lastAt }) => <Time at={lastAt} /> },
          {
            title: 'Actions',
            kind: 'buttons',
            cell: ({ name, error, errorGroup }) =>
              (['redrive', 'discard'] as const).map((kind) => (
                <ActionButton
                  key={kind}
                  about={error === HIDDEN ? name : headline(error)}
                  action={{ kind, filter: { name: literal(name), errorGroup } }}
                />
              )),
          },
        ]}
      >
        <Empty icon="check" title="The dead letter is empty">
          Jobs appear here when they fail permanently, for example after their last retry.
        </Empty>
      </Table>
      {estimated && (
        <footer class="muted">
          Only a sample of the older jobs was counted. The counts are approximate, and rare errors may be
          missing.
        </footer>
      )}
    </Card>
  );
}
