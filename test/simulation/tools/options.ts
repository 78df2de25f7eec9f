/** Reads the arguments of `npm run simulate`. It refuses whatever would make a run check less than the user has asked for. */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { type SavedWorkload, savedWorkloadsOf } from '../saved-workloads.js';
import { type Event, type Workload } from '../workload/workload.js';

export const USAGE = `Usage: npm run simulate -- [--seed <n> | --from <n> --count <n> | --workload <file> [--only <text>]] [--full] [--keep-going] [--shrink <runs>]
docs/simulation.md describes the options.`;

export interface Options {
  readonly first: number;
  readonly count: number;
  /** The workloads of `--workload`, which run instead of generated ones. */
  readonly saved: readonly SavedWorkload[] | undefined;
  readonly shrinkRuns: number;
  readonly isFull: boolean;
  readonly keepsGoing: boolean;
}

const FIELDS = 'seed durationMs settings nodes limits definitions events reaches'.split(' ');
const EVENT_KINDS: Record<Event['kind'], true> = {
  ...{
    enqueue: true,
    schedule: true,
    order: true,
    chat: true,
    asks: true,
    draft: true,
    account: true,
    signal: true,
    cancel: true,
    pause: true,
    reschedule: true,
    move: true,
    redrive: true,
  },
  ...{ unblock: true, pauseLane: true, pauseLimit: true, holdLimit: true, setLimit: true },
  ...{
    serviceOutage: true,
    kill: true,
    drain: true,
    freeze: true,
    cutOff: true,
    unregister: true,
    badDeploy: true,
    badNetwork: true,
  },
};

/** @throws an error that names the wrong argument. */
export function readOptions(args: string[]): Options {
  const text = { type: 'string' } as const;
  const flag = { type: 'boolean' } as const;
  const { values } = parseArgs({
    args,
    options: {
      seed: text,
      from: text,
      count: text,
      workload: text,
      only: text,
      shrink: text,
      full: flag,
      'keep-going': flag,
    },
  });
  const [choice, other] = (['workload', 'seed', 'from', 'count'] as const).filter((name) => name in values);
  if (other && choice !== 'from') throw new Error(`--${choice} cannot be combined with --${other}.`);
  const number = (name: 'seed' | 'from' | 'count' | 'shrink'): number | undefined => {
    const given = values[name];
    if (given === undefined) return undefined;
    if (/^\d{1,15}$/.test(given) && (name !== 'count' || Number(given) > 0)) return Number(given);
    throw new Error(
      `--${name} must be a whole number${name === 'count' ? ' above 0' : ''}, but it is "${given}".`,
    );
  };
  if ('only' in values && choice !== 'workload') throw new Error('--only must be combined with --workload.');
  const saved = values.workload === undefined ? undefined : readWorkloads(values.workload, values.only);
  const keepsGoing = values['keep-going'] === true;
  return {
    first: saved?.[0]!.workload.seed ?? number('seed') ?? number('from') ?? 1,
    count: saved?.length ?? (choice === 'seed' ? 1 : (number('count') ?? 100)),
    saved,
    shrinkRuns: number('shrink') ?? (saved || keepsGoing ? 0 : 300),
    isFull: values.full === true,
    keepsGoing,
  };
}

/** The file has one workload, or maps titles to workloads as the files in `saved/` do. */
function readWorkloads(file: string, only = ''): SavedWorkload[] {
  let all: SavedWorkload[];
  try {
    const content = JSON.parse(readFileSync(file, 'utf8')) as object;
    all = savedWorkloadsOf(file, 'events' in content ? { [file]: content } : content);
  } catch (cause) {
    throw new Error(`--workload must name a JSON file, but "${file}" cannot be read: ${String(cause)}`, {
      cause,
    });
  }
  const chosen = all.filter(({ title }) => title.includes(only));
  if (chosen.length === 0) throw new Error(`${file} has no workload with "${only}" in its title.`);
  for (const { workload } of chosen) checkWorkload(file, workload);
  return chosen;
}

function checkWorkload(file: string, workload: Workload): void {
  const requireOneOf = (what: string, allowed: readonly string[], given: string): void => {
    if (!allowed.includes(given))
      throw new Error(`${file}: ${what} must be one of ${allowed.join(', ')}, but it is "${given}".`);
  };
  const { events, nodes, definitions } = workload;
  const processes = ['all', 'web', ...nodes.map(({ id }) => id)];
  const names = definitions.map(({ name }) => name);
  for (const field of Object.keys(workload)) requireOneOf('a field of a workload', FIELDS, field);
  for (const event of events) {
    requireOneOf('the kind of an event', Object.keys(EVENT_KINDS), event.kind);
    if (!Number.isFinite(event.atMs))
      throw new Error(`${file}: atMs must be a number, but the event is ${JSON.stringify(event)}.`);
    if ('node' in event && event.kind !== 'enqueue' && event.kind !== 'account')
      requireOneOf('the node of a fault', processes, event.node);
    if ('definition' in event) requireOneOf('the definition of an event', names, event.definition);
  }
  if (!events.some(({ kind }) => kind === 'enqueue' || kind === 'schedule'))
    throw new Error(`${file} would check nothing. Add an event of the kind "enqueue" or "schedule".`);
}
