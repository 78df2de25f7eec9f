/** Reads the arguments of `npm run simulate`. It refuses whatever would make a run check less than the user has asked for. */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { type Event, type Workload } from '../workload/workload.js';

export const USAGE = `Usage: npm run simulate -- [--seed <n> | --from <n> --count <n> | --workload <file>] [--full] [--keep-going] [--shrink <runs>]
docs/simulation.md describes the options.`;

export interface Options {
  readonly first: number;
  readonly count: number;
  /** The workload of `--workload`, which runs instead of a generated one. */
  readonly saved: Workload | undefined;
  readonly shrinkRuns: number;
  readonly isFull: boolean;
  readonly keepsGoing: boolean;
}

const EVENT_KINDS: Record<Event['kind'], true> = {
  ...{
    enqueue: true,
    schedule: true,
    signal: true,
    cancel: true,
    pause: true,
    reschedule: true,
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
  const saved = values.workload === undefined ? undefined : readWorkload(values.workload);
  const keepsGoing = values['keep-going'] === true;
  return {
    first: saved?.seed ?? number('seed') ?? number('from') ?? 1,
    count: saved || choice === 'seed' ? 1 : (number('count') ?? 100),
    saved,
    shrinkRuns: number('shrink') ?? (saved || keepsGoing ? 0 : 300),
    isFull: values.full === true,
    keepsGoing,
  };
}

function readWorkload(file: string): Workload {
  let workload: Partial<Workload> | null;
  try {
    workload = JSON.parse(readFileSync(file, 'utf8')) as Partial<Workload> | null;
  } catch (cause) {
    throw new Error(`--workload must name a JSON file, but "${file}" cannot be read: ${String(cause)}`, {
      cause,
    });
  }
  const kinds = Array.isArray(workload?.events) ? (workload.events as Event[]).map(({ kind }) => kind) : [];
  for (const kind of kinds)
    if (!Object.hasOwn(EVENT_KINDS, kind))
      throw new Error(
        `${file}: the kind of an event must be one of ${Object.keys(EVENT_KINDS).join(', ')}, but it is "${kind}".`,
      );
  if (!kinds.includes('enqueue') && !kinds.includes('schedule'))
    throw new Error(`${file} would check nothing. Add an event of the kind "enqueue" or "schedule".`);
  return workload as Workload;
}
