/** Describes a failed run for a person: the broken rule, the definitions involved, and a timeline of the jobs involved. */
import { accountLines } from './account-history.js';
import { type Finding } from './checks/index.js';
import {
  type Call,
  type History,
  type JobHistory,
  type OrderCall,
  type Report,
  type Request,
} from './history.js';
import { type Verdict } from './simulate.js';
import { streamLines } from './stream-history.js';

type Line = readonly [atMs: number, text: string];

/** A longer timeline loses its middle. */
const MAX_LINES = 70;

/** @param isFull - Shows all jobs and Ratchet's own warnings, and leaves nothing out. */
export function report({ workload, history, findings }: Verdict, isFull = false): string {
  const [finding] = findings as [Finding?];
  const jobs = isFull || !finding?.jobs.length ? [...history.jobs.values()] : finding.jobs;
  const definitions = workload.definitions.filter(({ name }) => jobs.some((job) => job.name === name));
  const limits = workload.limits.filter(({ name }) => definitions.some((each) => each.limits.includes(name)));
  const logs = isFull ? history.logs.map(({ atMs, line }): Line => [atMs, `log: ${line.slice(0, 200)}`]) : [];
  const lines = [...timelineOf(history, [...new Map(jobs.map((job) => [job.id, job])).values()]), ...logs]
    .filter(([atMs]) => atMs < Infinity)
    .sort(([a], [b]) => a - b)
    .map(([atMs, text]) => `${String(atMs).padStart(9)}  ${text}`);
  if (!isFull && lines.length > MAX_LINES) lines.splice(MAX_LINES / 2, lines.length - MAX_LINES, '        …');
  return [
    ...findings.map(
      ({ rule, message, jobs: named }) => `Broken: ${rule}. ${message} [${named.map(nameOf).join(', ')}]`,
    ),
    ...[workload.settings, workload.nodes, ...definitions, ...limits].map((plan) => `  ${compact(plan)}`),
    '       ms',
    ...lines,
  ].join('\n');
}

/** Returns everything that happened, so that two runs can be compared. */
export function traceOf(history: History): string {
  return timelineOf(history, [...history.jobs.values()]).join('\n');
}

function timelineOf(history: History, jobs: readonly JobHistory[]): Line[] {
  const concerns = ({ action, jobId }: Request): boolean => {
    const label = 'job' in action ? action.job.label : 'label' in action ? action.label : undefined;
    return (label ?? jobId) === undefined || jobs.some((job) => job.id === jobId || job.label === label);
  };
  return [
    ...history.disturbances.flatMap(({ kind, node, fromMs, toMs }): Line[] => [
      [fromMs, `${node}: ${kind} begins`],
      [toMs, `${node}: ${kind} is over`],
    ]),
    ...history.reports
      .filter(({ change, jobId }) => change !== 'none' || jobs.some(({ id }) => id === jobId))
      .map((each) => reportLine(history, each)),
    ...history.requests.filter(concerns).map((request) => requestLine(history, request)),
    ...(jobs.length === history.jobs.size ? history.orders.map((call) => orderLine(history, call)) : []),
    ...(jobs.length === history.jobs.size ? accountLines(history.accounts) : []),
    ...jobs.flatMap((job) => jobLines(history, job)),
  ];
}

function reportLine(
  history: History,
  { limit, jobId, claimSeq, verdict, change, fromMs, toMs }: Report,
): Line {
  const job = nameOf(history.jobs.get(jobId) ?? { label: '', id: jobId });
  return [
    fromMs,
    `the breaker of ${limit} gets "${verdict}" from ${job} claim ${claimSeq} → ${change} at ${toMs}`,
  ];
}

function requestLine(
  history: History,
  { action, isReversal, outcome, errorCode, jobId, fromMs, toMs }: Request,
): Line {
  const { kind, ...details } = { ...action, atMs: undefined };
  const job = history.jobs.get(jobId ?? '');
  const answer = [outcome, errorCode, job && nameOf(job)].filter(Boolean).join(', ');
  return [fromMs, `${isReversal ? 'end of ' : ''}${kind} ${compact(details)} → ${answer} at ${toMs}`];
}

function orderLine({ orderJobs }: History, { order, jobId, refusal, fromMs, toMs }: OrderCall): Line {
  const job = orderJobs.get(jobId ?? '');
  const answer = job ? `the job of the call at ${job.call.fromMs}, live until ${job.endMs},` : refusal;
  return [fromMs, `${compact({ ...order, atMs: undefined })} → ${answer ?? 'unknown'} at ${toMs}`];
}

function jobLines(history: History, job: JobHistory): Line[] {
  const lines: Line[] = [...job.calls.flatMap(callLines), ...streamLines(history.streams, job.id)];
  for (const { kind, claimSeq, atMs, wasAccepted } of history.staleWrites.filter(
    ({ jobId }) => jobId === job.id,
  ))
    lines.push([atMs, `claim ${claimSeq} sends a stale ${kind}${wasAccepted ? ', which is accepted' : ''}`]);
  let shown = '';
  for (const { jobs, fromMs } of history.samples) {
    const seen = jobs.get(job.id);
    const text = seen
      ? `is ${seen.status}${seen.isUndoing ? ', undoing' : ''}, claim ${seen.claimSeq}, due at ${seen.dueMs > 1e12 ? 'no time' : seen.dueMs}`
      : shown;
    if (text !== shown) lines.push([fromMs, (shown = text)]);
  }
  for (const { claimSeq, outcome, endedMs } of job.endings.at(-1)?.executions ?? [])
    lines.push([endedMs, `claim ${claimSeq} is recorded as ${outcome}`]);
  for (const { status, atMs, error } of job.endings)
    lines.push([atMs, `has ended: ${status} ${error?.split('\n')[0]?.slice(0, 120) ?? ''}`]);
  return lines.map(([atMs, text]) => [atMs, `${nameOf(job)} ${text}`]);
}

function callLines({ claimSeq, process, fromMs, toMs, end, error, abort, works, marks }: Call): Line[] {
  const lines: Line[] = [
    [fromMs, `starts on ${process}`],
    ...works.map((work): Line => [
      work.fromMs,
      `calls the service in "${work.at}" → ${work.end} at ${work.toMs}`,
    ]),
    ...marks
      .filter(({ kind }) => kind !== 'reached')
      .map(({ kind, part, atMs }): Line => [atMs, `has ${kind} ${part}`]),
    ...(abort ? [[abort.atMs, `is aborted: ${abort.cause}`] as const] : []),
    [toMs, `ends: ${end} ${error?.code ?? error?.name ?? ''}`],
  ];
  return lines.map(([atMs, text]) => [atMs, `claim ${claimSeq} ${text}`]);
}

/** The jobs of a schedule share one label, so the end of the id tells them apart. */
function nameOf({ label, id }: Pick<JobHistory, 'label' | 'id'>): string {
  return `${label}(${id.slice(-4)})`;
}

function compact(value: object): string {
  return JSON.stringify(value).replaceAll('"', '');
}
