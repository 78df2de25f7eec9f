/** Shows what a job is waiting for, with a link to the limit or batch. The job list and the job view use it. */
import { placeOfLimit } from '../../lib/admin/operator/fix-controls.js';
import { causeText, KEPT_PERMIT_LABEL } from '../../lib/admin/operator/limit-words.js';
import { MAX_LISTED_WAITS, stepOf } from '../../lib/admin/operator/step-words.js';
import type {
  StepWait,
  WaitingAtStep,
  WaitingFor,
  WaitingForLimit,
} from '../../lib/store/jobs/job-control.js';
import type { Json } from '../api.js';
import { linkTo } from '../route.js';
import { Name, Time } from './values.js';

const joined = (...names: (string | undefined)[]): string => names.filter(Boolean).join(' · ');

export function WaitsFor({ reason }: { reason: Json<WaitingFor> }) {
  return reason.reason === 'step' ? <Waits {...reason} /> : <Limit reason={reason} />;
}

function Limit({ reason }: { reason: Json<WaitingForLimit> }) {
  const { limit, key, tenant, cause, cost, keptBy, until } = reason;
  const { view, query } = placeOfLimit(reason);
  // The limit behind `debounce` is hidden, so it has no page to link to.
  if (limit.endsWith('#debounce') && cause === 'claim') return <>a node to claim it</>;
  if (limit.endsWith('#debounce'))
    return <>an earlier job with the debounce key {key && <Name text={key} />}</>;
  return (
    <>
      <a class="link" href={linkTo(view, query)}>
        <Name text={joined(limit, tenant, key)} />
      </a>{' '}
      ({causeText({ cause, cost })}
      {keptBy && `, ${KEPT_PERMIT_LABEL}`}
      {until && (
        <>
          , earliest start <Time at={until} />
        </>
      )}
      )
    </>
  );
}

function Waits({ waits }: Json<Pick<WaitingAtStep, 'waits'>>) {
  return (
    <>
      {waits.slice(0, MAX_LISTED_WAITS).map((wait, index) => (
        <>
          {index > 0 && ' or '}
          <Wait for={wait} />
        </>
      ))}
      {waits.length > MAX_LISTED_WAITS && ` or ${waits.length - MAX_LISTED_WAITS} more`}
    </>
  );
}

export function Wait({ for: { step, signal, key, tenant, until, batchId, retry } }: { for: Json<StepWait> }) {
  if (batchId !== undefined) {
    return (
      <a class="link" href={linkTo('jobs', { batch: batchId })}>
        batch <Name text={step} />
      </a>
    );
  }
  if (signal !== undefined) {
    return (
      <>
        signal <Name text={joined(signal, tenant, key)} />
      </>
    );
  }
  return (
    <>
      {retry ? (
        <>
          a retry of <Name text={stepOf(step)} />
        </>
      ) : (
        'its timer'
      )}{' '}
      (<Time at={until} />)
    </>
  );
}
