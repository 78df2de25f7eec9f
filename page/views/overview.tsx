/**
 * The Overview, which is the start page: problems that need attention, the current job counts, and charts of recent
 * activity.
 */
import { placeOfFinding, showLabelOf } from '../../lib/admin/operator/fix-controls.js';
import { type Answer, useAnswer } from '../api.js';
import { count, counted, NONE, short, span, sum } from '../format.js';
import { Chart } from '../parts/chart.js';
import { FixAdvice } from '../parts/fix-advice.js';
import { Icon } from '../parts/icon.js';
import { Card, Choice, Heading, Loaded } from '../parts/layout.js';
import { toneOf } from '../parts/values.js';
import { linkTo, literal, type ViewProps } from '../route.js';
import { totalOf } from './lanes.js';

const WINDOWS = ['5m', '1h', '6h', '24h'];
/** The allowed tick distances of a duration axis: round numbers of milliseconds, seconds, minutes, hours and days. */
const TIME_STEPS = [1, 1_000, 60_000, 3_600_000, 86_400_000].flatMap((unit, index, units) =>
  [1, 2, 5, 10, 20, 50, 100, 200, 500]
    .map((times) => times * unit)
    .filter((step) => step * 2 <= (units[index + 1] ?? Infinity)),
);

export function Overview({ query }: ViewProps) {
  const { window = '5m', lane } = query;
  const findings = useAnswer('findings', {}, 30_000);
  const series = useAnswer('series', { window, lane });
  const lanes = useAnswer('lanes');
  const dead = useAnswer('dead-letter').data;
  const names = new Set([...(lanes.data?.lanes.map(({ name }) => name) ?? []), ...(lane ? [lane] : [])]);
  const jobs = (filter: ViewProps['query']): string =>
    linkTo('jobs', { lane: lane && literal(lane), ...filter });
  const succeeded = series.data && sum(series.data.points, (point) => point.succeeded);

  return (
    <>
      <Heading title="Overview" note="The current state of the whole cluster.">
        <select
          aria-label="Lane"
          value={lane ?? ''}
          onChange={({ currentTarget }) =>
            location.assign(linkTo('', { ...query, lane: currentTarget.value }))
          }
        >
          <option value="">All lanes</option>
          {[...names].map((name) => (
            <option value={name}>{name}</option>
          ))}
        </select>
        <Choice
          label="Time range"
          values={WINDOWS}
          chosen={window}
          link={(chosen) => linkTo('', { ...query, window: chosen })}
        />
      </Heading>
      <Loaded from={findings}>{(all) => <Attention findings={all} />}</Loaded>
      <Loaded from={lanes}>
        {({ backlog }) => {
          const { due, waiting, heldByLimit, atWait, running, delayed, paused, oldestDueMs, estimated } =
            totalOf(backlog, lane);
          return (
            <div class="tiles">
              <Tile
                title="Due"
                tone="amber"
                figure={count(due, estimated)}
                note={due ? `oldest due for ${span(oldestDueMs)}` : 'nothing is due'}
                href={jobs({ status: 'pending,waiting', scheduledUntil: '0s' })}
              />
              <Tile
                title="Waiting"
                tone="amber"
                figure={count(waiting, estimated)}
                note={`${count(heldByLimit, estimated)} held by a limit, ${count(atWait, estimated)} at a step`}
                href={jobs({ status: 'waiting' })}
              />
              <Tile
                title="Running"
                tone="blue"
                figure={count(running)}
                note="includes claimed jobs"
                href={jobs({ status: 'running' })}
              />
              <Tile
                title="Delayed"
                tone="gray"
                figure={count(delayed, estimated)}
                note={paused ? `and ${count(paused, estimated)} paused` : 'includes retries'}
                href={jobs({ status: 'pending', scheduledFrom: '0s' })}
              />
              <Tile
                title="Succeeded"
                tone="green"
                figure={succeeded === undefined ? NONE : count(succeeded)}
                note={`in the last ${window}`}
                href={jobs({ status: 'succeeded' })}
              />
              <Tile
                title="Dead letter"
                tone="red"
                figure={dead ? count(dead.total, dead.estimated) : NONE}
                note={dead ? `${counted(dead.groups.length, 'error')}, in all lanes` : NONE}
                href={linkTo('dead-letter')}
              />
            </div>
          );
        }}
      </Loaded>
      <Loaded from={series}>{(data) => <Charts {...data} />}</Loaded>
    </>
  );
}

function Attention({ findings }: { findings: Answer<'findings'> }) {
  if (findings.length === 0) {
    return (
      <div class="notice green">
        <Icon name="check" />
        <p>
          <strong>Nothing needs attention.</strong> No problems were found in the nodes, the lanes or the
          database.
        </p>
      </div>
    );
  }
  return (
    <Card title={findings[0]?.severity === 'info' ? 'Good to know' : 'Needs attention'}>
      {findings.map((finding) => (
        <Problem {...finding} />
      ))}
    </Card>
  );
}

function Problem(finding: Answer<'findings'>[number]) {
  const { code, severity, sentence, fix, runbook } = finding;
  const place = placeOfFinding(finding);
  return (
    <div class={`finding ${toneOf(severity)}`} role="group" aria-label={severity}>
      <Icon name={severity} />
      <div>
        <p>{sentence}</p>
        <p class="muted advice">
          <FixAdvice text={fix} />
        </p>
        <p class="muted">Runbook: {runbook}</p>
      </div>
      <small class="mono">{code}</small>
      {place && (
        <a class="button" href={linkTo(place.view, place.query)}>
          {showLabelOf(finding)}
        </a>
      )}
    </div>
  );
}

function Tile({
  title,
  tone,
  figure,
  note,
  href,
}: Record<'title' | 'tone' | 'figure' | 'note' | 'href', string>) {
  return (
    <a class="card tile" href={href}>
      <span class={`legend ${tone}`}>{title}</span>
      <b>{figure}</b>
      <small>{note}</small>
    </a>
  );
}

function Charts({ stepMs, points: all }: Answer<'series'>) {
  // Leave out the chart's last time interval. It is still incomplete, so its rate would always look like a drop.
  const points = all.slice(0, -1);
  const times = points.map(({ at }) => Date.parse(at) + stepMs);
  const line = (
    label: string,
    tone: string,
    key: Exclude<keyof (typeof points)[number], 'at'>,
    factor = 1,
  ) => ({
    label,
    tone,
    values: points.map(({ [key]: value }) => value && value * factor),
  });
  const perMinute = 60_000 / stepMs;
  return (
    <div class="charts">
      <Chart
        title="Throughput"
        times={times}
        format={short}
        lines={[line('succeeded / min', 'green', 'succeeded', perMinute)]}
      />
      <Chart title="Backlog" times={times} format={short} lines={[line('due', 'amber', 'backlog')]} />
      <Chart
        title="Latency"
        times={times}
        format={(ms) => span(ms)}
        steps={TIME_STEPS}
        lines={[
          line('max wait', 'gray', 'maxWaitMs'),
          line('mean wait', 'violet', 'waitMs'),
          line('run time', 'blue', 'durationMs'),
        ]}
      />
      <Chart
        title="Failures"
        times={times}
        format={short}
        lines={[
          line('retried / min', 'amber', 'retried', perMinute),
          line('failed / min', 'red', 'failed', perMinute),
        ]}
      />
    </div>
  );
}
