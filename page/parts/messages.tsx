/** Lists the messages of an error group with their counts, in the group's row and in the preview of an action. */
import { othersText } from '../../lib/admin/operator/message-words.js';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import type { DeadLetterMessage } from '../../lib/store/operations/statistics-store.js';
import { count, headline } from '../format.js';
import { Hidden } from './values.js';

/** Shows nothing if the `total` jobs have only one message. */
export function Messages({
  messages = [],
  total = 0,
}: {
  messages: readonly DeadLetterMessage[] | undefined;
  total: number | undefined;
}) {
  if (messages.length < 2) return null;
  const others = othersText(messages, total);
  return (
    <ul class="messages" aria-label="Messages">
      {messages.map(({ error, count: jobs, exampleId }) => (
        <li key={exampleId}>
          <b>{count(jobs)} ×</b> {error === HIDDEN ? <Hidden what="Error" /> : <bdi>{headline(error)}</bdi>}
        </li>
      ))}
      {others && <li class="muted">{others}</li>}
    </ul>
  );
}
