/** The Activity view: the log of the actions that users ran from the dashboard or the command line. */
import { useAnswer } from '../api.js';
import { inLocalTime } from '../local-time.js';
import { Card, Empty, Heading, Loaded, Table } from '../parts/layout.js';
import { Name, Time } from '../parts/values.js';

export function Activity() {
  return (
    <>
      <Heading title="Activity" note="The last 200 actions, from the dashboard and the command line." />
      <Card>
        <Loaded from={useAnswer('actions', { limit: '200' })}>
          {(actions) => (
            <Table
              rows={actions}
              keyOf={(_, index) => actions.length - index}
              columns={[
                {
                  title: 'User',
                  cell: ({ actor }) => (
                    <b>
                      <Name text={actor} />
                    </b>
                  ),
                },
                { title: 'Action', kind: 'main', cell: ({ sentence }) => inLocalTime(sentence) },
                { title: 'Source', cell: ({ via }) => <span class="chip">{via}</span> },
                { title: 'Time', kind: 'number', cell: ({ at }) => <Time at={at} exact /> },
              ]}
            >
              <Empty icon="person" title="No actions yet">
                Actions such as cancel, redrive, pause and drain are listed here with the user who ran them.
              </Empty>
            </Table>
          )}
        </Loaded>
      </Card>
    </>
  );
}
