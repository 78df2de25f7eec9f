/** What a job waits for, with a link to that limit. */
import { CAUSE_WORDS } from '../../lib/operator/limit-words.js';
import type { WaitingFor } from '../../lib/store/job-control.js';
import type { Json } from '../api.js';
import { linkTo } from '../route.js';
import { Name, Time } from './values.js';

export function WaitsFor({ reason: { limit, key, cause, until } }: { reason: Json<WaitingFor> }) {
  return (
    <>
      <a class="link" href={linkTo('limit', { name: limit, key })}>
        <Name text={key === undefined ? limit : `${limit} · ${key}`} />
      </a>{' '}
      ({CAUSE_WORDS[cause]}
      {until && (
        <>
          , free <Time at={until} />
        </>
      )}
      )
    </>
  );
}
