/** The view of a single job: an explanation of its current status, followed by its data, steps, executions, logs and stream. */
import { useContext } from 'preact/hooks';
import { dueTime } from '../../lib/admin/operator/step-words.js';
import { streamSummary } from '../../lib/admin/operator/stream-words.js';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { type Answer, useAnswer } from '../api.js';
import { between, count } from '../format.js';
import { inLocalTime } from '../local-time.js';
import { ActionButton, kindsFor, RefusedActions, sightingOf } from '../parts/actions.js';
import { FixAdvice } from '../parts/fix-advice.js';
import { Icon } from '../parts/icon.js';
import { Card, Empty, Facts, Heading, Loaded, Table } from '../parts/layout.js';
import {
  Badge,
  FoldedError,
  HiddenContent,
  JobLink,
  JsonText,
  Name,
  Stack,
  Tags,
  Time,
  toneOf,
} from '../parts/values.js';
import { WaitsFor } from '../parts/waiting.js';
import { linkTo, literal, type Query, type ViewProps } from '../route.js';
import { JobElsewhere, JobMissing } from './instances.js';
import { Timeline } from './timeline.js';

type JobReport = Answer<'job'>;
type Found = JobReport & { job: NonNullable<JobReport['job']> };

export function Job({ query: { id } }: ViewProps) {
  const answer = useAnswer('job', { id }, 3_000);
  const isMissing = answer.data ? !answer.data.job : answer.fault !== undefined;
  return (
    <>
      {isMissing && <JobElsewhere id={id} />}
      <Loaded from={answer}>
        {({ job, ...story }) =>
          job ? (
            <JobPage job={job} {...story} />
          ) : (
            <Card>
              {story.explanation.reason === 'spooled' ? (
                <Empty icon="list" title="Job in the spool">
                  {story.explanation.sentence}
                </Empty>
              ) : (
                <JobMissing sentence={story.explanation.sentence} />
              )}
            </Card>
          )
        }
      </Loaded>
    </>
  );
}

function JobPage(story: Found) {
  const { job, explanation, executions, logs } = story;
  const refusedForAll = useContext(RefusedActions);
  const session = useAnswer('session', { id: job.id }, false).data;
  // The general list comes from example jobs, and may hide an action that the guard allows for this job.
  const refused = refusedForAll.filter((kind) => !session?.mayAct || session.refusedActions?.includes(kind));
  return (
    <>
      <Heading
        title={
          <span class="row">
            <Name text={job.name} />
            <Badge status={job.status} />
            {job.undoing && <Badge status="undoing" />}
            {job.held && <Badge status="held" />}
          </span>
        }
        note={<span class="mono">{job.id}</span>}
      >
        <RefusedActions.Provider value={refused}>
          {kindsFor([job]).map((kind) => (
            <ActionButton
              key={kind}
              action={{ kind, id: job.id }}
              sighting={sightingOf(kind, [job])}
              onDone={({ changed }) => kind === 'discard' && changed && location.replace(linkTo('jobs'))}
            />
          ))}
        </RefusedActions.Provider>
      </Heading>
      <section class={`notice ${toneOf(job.held ? 'critical' : job.status)}`} aria-label="Explanation">
        <Icon name="info" />
        <div>
          <p>{inLocalTime(explanation.sentence)}</p>
          {explanation.fix && (
            <p class="muted advice">
              <FixAdvice
                text={explanation.fix}
                parentId={explanation.reason === 'failed' ? explanation.failedParentId : undefined}
              />
            </p>
          )}
        </div>
      </section>
      <div class="split">
        <div class="stack">
          {job.error && job.status === 'failed' && (
            <Card title="Error">
              <Stack error={job.error} />
            </Card>
          )}
          {job.cancelReason && (
            <Card title="Reason for canceling">
              {job.cancelReason === HIDDEN ? <HiddenContent /> : <pre tabIndex={0}>{job.cancelReason}</pre>}
            </Card>
          )}
          <RunningBatches {...story} />
          {story.steps.length > 0 && (
            <RefusedActions.Provider value={refused}>
              <Timeline {...story} />
            </RefusedActions.Provider>
          )}
          <Stream {...story} />
          <Progress value={job.progress} />
          <Data title="Payload" value={job.payload} />
          <Data title="Result" value={job.result} />
          {executions.length > 0 && <Executions {...story} />}
          {logs.length > 0 && <Logs {...story} />}
        </div>
        <div class="stack">
          <Details {...story} />
          <Data title="Context" value={job.context} />
          <Data title="Metadata" value={job.metadata} />
        </div>
      </div>
    </>
  );
}

function Data({ title, value }: { title: string; value: unknown }) {
  if (value === undefined || value === null) return null;
  return <Card title={title}>{value === HIDDEN ? <HiddenContent /> : <JsonText value={value} />}</Card>;
}

/** Shows a job's progress, which can be any JSON value. A number up to 100 or `{ done, total }` is shown as a bar. */
function Progress({ value }: { value: unknown }) {
  const { done, total, ...more } = (
    typeof value === 'number' ? { done: value, total: 100 } : Object(value)
  ) as Record<string, unknown>;
  if (typeof done !== 'number' || typeof total !== 'number' || done > total)
    return <Data title="Progress" value={value} />;
  return (
    <Card title="Progress">
      <label class="row progress">
        <progress value={done} max={total} />
        {done}
        {value !== done && ` of ${total}`}
      </label>
      {Object.keys(more).length > 0 && <JsonText value={more} />}
    </Card>
  );
}

/** Shows how far each unfinished `ctx.all` has come, because a long timeline has these entries only at its end. */
function RunningBatches({ job, steps }: Found) {
  const running = job.endedAt ? [] : steps.filter(({ batch, endedAt }) => batch?.counts && !endedAt);
  if (running.length === 0) return null;
  return (
    <Card title="Child jobs">
      {running.map(({ step, batch }) => {
        const { succeeded = 0, failed = 0, canceled = 0, total = 0 } = batch?.counts ?? {};
        const done = succeeded + failed + canceled;
        return (
          <label key={step} class="row progress">
            <Name text={step} />
            <progress value={done} max={total} />
            {count(done)} of {count(total)} done
          </label>
        );
      })}
    </Card>
  );
}

function Details({ job, explanation }: Found) {
  const time = (at: string | undefined) => at && <Time at={at} exact />;
  const jobs = (text: string, filter: Query) => (
    <a class="link" href={linkTo('jobs', filter)}>
      <Name text={text} />
    </a>
  );
  return (
    <Card title="Details">
      <Facts
        of={{
          'Waiting for': job.waitingFor && <WaitsFor reason={job.waitingFor} />,
          'Behind jobs': job.waitingFor?.behind?.[0] && (
            <span class="row">
              {job.waitingFor.behind.map((id) => (
                <JobLink key={id} id={id} />
              ))}
            </span>
          ),
          Name: jobs(job.name, { name: literal(job.name) }),
          Version: job.version,
          Lane: jobs(job.lane, { lane: literal(job.lane) }),
          Priority: job.priority,
          Created: time(job.createdAt),
          Due: time(dueTime(job)),
          Expires: time(explanation.expiresAt),
          'Debounce key': (explanation.reason === 'not_due' && explanation.debounceKey) || undefined,
          Started: time(job.begunAt),
          Ended: time(job.endedAt),
          Node: job.node,
          Failures: job.failures,
          'Max retries': job.maxRetries,
          Crashes: job.crashes || undefined,
          Tenant: job.tenant && jobs(job.tenant, { tenant: job.tenant }),
          'Business key':
            job.businessKey && jobs(job.businessKey, { businessKey: job.businessKey, tenant: job.tenant }),
          Tags: job.tags[0] && <Tags tags={job.tags} link={(tag) => linkTo('jobs', { tag: literal(tag) })} />,
          Parent: job.parentId && <JobLink id={job.parentId} />,
          'Continued as': job.continuedAs && <JobLink id={job.continuedAs} />,
          'Forked from': job.forkedFrom && <JobLink id={job.forkedFrom.id} />,
          'Child jobs': jobs('Search', { parentId: job.id }),
        }}
      />
    </Card>
  );
}

function Executions({ executions }: JobReport) {
  return (
    <Card title="Executions">
      <Table
        rows={[...executions].reverse()}
        keyOf={(_, index) => executions.length - index}
        columns={[
          {
            title: 'Execution',
            kind: 'main',
            cell: ({ number, node, error, lateOutcome, lateError }) => (
              <>
                <b>#{number}</b>{' '}
                {node && (
                  <>
                    on <bdi>{node}</bdi>
                  </>
                )}
                <FoldedError error={error} />
                {lateOutcome && <small>Outcome reported too late: {lateOutcome}</small>}
                <FoldedError error={lateError} />
              </>
            ),
          },
          { title: 'Outcome', cell: ({ outcome }) => <Badge status={outcome} /> },
          { title: 'Started', kind: 'number', cell: ({ beganAt }) => <Time at={beganAt} /> },
          { title: 'Duration', kind: 'number', cell: ({ beganAt, endedAt }) => between(beganAt, endedAt) },
        ]}
      />
    </Card>
  );
}

function Stream({ stream }: JobReport) {
  if (!stream) return null;
  return (
    <Card title="Stream" aside={<span class="muted">{streamSummary(stream)}</span>}>
      {stream.texts[0]?.text === HIDDEN ? (
        <HiddenContent />
      ) : (
        <pre tabIndex={0} class="stream">
          {stream.texts.map(({ step, text }) => (
            <span>
              {step !== undefined && <bdi class="muted">{step}</bdi>}
              <bdi>{text}</bdi>
            </span>
          ))}
        </pre>
      )}
    </Card>
  );
}

function Logs({ logs }: JobReport) {
  if (logs.every(({ message }) => message === HIDDEN)) return <Data title="Logs" value={HIDDEN} />;
  return (
    <Card title="Logs">
      <pre tabIndex={0}>
        {logs.map(({ at, execution, level, message, traceId }) => (
          <span class="line">
            <span class="muted" title={at}>
              {new Date(at).toTimeString().slice(0, 8)} #{execution}
            </span>
            <span class={`toned ${toneOf(level)}`}>{level}</span>
            <span>
              <bdi>{message}</bdi>
              {traceId && <span class="muted"> trace {traceId}</span>}
            </span>
          </span>
        ))}
      </pre>
    </Card>
  );
}
