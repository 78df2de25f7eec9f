/**
 * The timeline in the job view. It lists the job's steps in order, and shows what each step returned or is waiting for.
 * If the steps are being undone, it also shows that progress. The job can be forked from each step.
 */
import { countsText, remarkOn, shownState } from '../../lib/admin/operator/step-words.js';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { type Answer } from '../api.js';
import { between, counted, jsonOf } from '../format.js';
import { ActionButton, SIGNAL_FIELDS } from '../parts/actions.js';
import { Card } from '../parts/layout.js';
import { Badge, FoldedError, Hidden, JsonText, Name, Time, toneOf } from '../parts/values.js';
import { Wait } from '../parts/waiting.js';
import { linkTo } from '../route.js';

type JobReport = Answer<'job'>;
type Entry = JobReport['steps'][number];

const PREVIEW_LENGTH = 200;

export function Timeline({ job, steps, earlierSteps }: JobReport) {
  return (
    <Card
      title="Steps"
      aside={earlierSteps > 0 && <small>after {counted(earlierSteps, 'earlier step')}</small>}
    >
      <ol class="timeline">
        {steps.map((entry) => (
          <li key={`${entry.kind} ${entry.step}`} class={`${entry.kind}-entry ${toneOf(shownState(entry))}`}>
            <Head {...entry} jobId={job?.id ?? ''} />
            <Body {...entry} />
            {job?.held && entry.kind === 'wait' && !entry.endedAt && (
              <p class="muted">
                A signal may have arrived already. This wait cannot end while the job is held.
              </p>
            )}
          </li>
        ))}
      </ol>
    </Card>
  );
}

function Head({ jobId, ...entry }: Entry & { jobId: string }) {
  const { kind, step, beganAt, endedAt } = entry;
  const isInstant = kind === 'commit' || kind === 'changed';
  return (
    <header>
      <b>
        <Name text={step || 'Undo'} />
      </b>
      {kind !== 'step' && kind !== 'undo' && <span class="chip">{kind}</span>}
      {!isInstant && <Badge status={shownState(entry)} />}
      {entry.copied && <span class="chip">copied</span>}
      <small>
        <Time at={beganAt} />
        {!isInstant && endedAt && ` · took ${between(beganAt, endedAt)}`}
      </small>
      {kind !== 'undo' && kind !== 'compensation' && (
        <ActionButton
          label="Fork from here"
          action={{ kind: 'fork', id: jobId, from: step }}
          onDone={(done) => location.assign(linkTo('job', { id: done.jobId }))}
        />
      )}
    </header>
  );
}

function Body(entry: Entry) {
  const { kind, waits = [], batch, child, value, error } = entry;
  const remark = remarkOn(entry);
  return (
    <>
      {remark && (
        <p class="muted">
          <bdi>{remark}</bdi>
        </p>
      )}
      {waits.map((wait, index) => (
        <p class="row">
          <span>
            <span class="muted">{index === 0 ? 'waiting for' : 'or'}</span> <Wait for={wait} />
          </span>
          {wait.signal !== undefined && (
            <ActionButton
              label="Send signal"
              action={{
                kind: 'signal',
                signal: wait.signal,
                ...(wait.key && { key: wait.key }),
                ...(wait.tenant && { tenant: wait.tenant }),
              }}
              fields={SIGNAL_FIELDS}
            />
          )}
        </p>
      ))}
      {child && (
        <p class="row">
          <a class="link" href={linkTo('job', { id: child.id })}>
            <Name text={child.name} />
          </a>
        </p>
      )}
      {batch && (
        <p class="row">
          {batch.counts && <BatchBar {...batch.counts} />}
          <a class="link" href={linkTo('jobs', { batch: batch.id })}>
            View jobs
          </a>
        </p>
      )}
      {value === HIDDEN && (
        <p>
          <Hidden what={kind === 'wait' ? 'Payload' : 'Result'} />
        </p>
      )}
      {value !== undefined && value !== HIDDEN && kind !== 'changed' && (
        <details>
          <summary class="mono muted">
            <bdi>{jsonOf(value).slice(0, PREVIEW_LENGTH)}</bdi>
          </summary>
          <JsonText value={value} />
        </details>
      )}
      <FoldedError error={error} />
    </>
  );
}

export function BatchBar(counts: Parameters<typeof countsText>[0]) {
  return (
    <>
      <progress
        aria-label="Jobs that have ended"
        value={counts.succeeded + counts.failed + counts.canceled}
        max={counts.total}
      />
      <span>{countsText(counts)}</span>
    </>
  );
}
