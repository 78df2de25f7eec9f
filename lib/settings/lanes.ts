/** Lanes as the options configure them: how they are read, what a node then serves, and what the boot says of them. */
import { nearest, showValue } from '../errors/wording.js';
import type { OptionSection } from '../support/input/option-section.js';
import { isPlainObject, textFault } from '../support/input/reader.js';
import { parseInteger } from '../support/input/values.js';
import { JOB_LIMITS } from '../jobs/job-rules.js';
import { JOB_PRIORITIES, type JobPriority, type PriorityRank, rankOf } from '../jobs/priority.js';
import { DEFAULTS } from './defaults.js';
import type { LaneSettings, WorkerSettings } from './worker-settings.js';

const MOST_SLOTS = 10_000;
const MOST_BUCKETS = 50;
const MOST_BUFFERED = 10_000;

/** The options `serveLanes`, `lanes` and `buckets`: which lanes are served, and what they are given of the `concurrency` of the node. */
export function readLanes(
  options: OptionSection,
  concurrency: number,
  bufferSize: number,
): Pick<WorkerSettings, 'lanes' | 'serveLanes'> {
  const serveLanes = readServeLanes(options);
  // Nodes of different sizes may share one `lanes`: what a node does not serve need not fit its slots.
  const serves = (name: string): boolean => serveLanes?.includes(name) ?? true;
  const read = new Map<string, LaneSettings>();
  const shared = options.has('buckets');
  const addLane = (name: string, lane: OptionSection): void => {
    const fault = textFault(name, JOB_LIMITS.laneLength);
    if (fault) options.refuse('lanes', `${showValue(name)} is no name of a lane; allowed: ${fault}`);
    const short = shared && name === 'default';
    if (short && lane.has('buckets')) {
      lane.refuse('buckets', 'is given twice, here and as the top-level buckets; give one of them');
    }
    const slots = serves(name) ? concurrency : MOST_SLOTS;
    read.set(name, readLane(lane, short ? options : lane, slots, bufferSize));
  };
  options.section('lanes', (lanes) => {
    const names = shared ? new Set(['default', ...lanes.keys()]) : lanes.keys();
    for (const name of names) lanes.section(name, (lane) => addLane(name, lane));
  });
  const reserving = [...read].filter(([name, lane]) => serves(name) && lane.reserved > 0);
  const reserved = reserving.reduce((sum, [, lane]) => sum + lane.reserved, 0);
  if (reserved > concurrency) {
    const each = reserving.map(([name]) => `lanes.${name}.reserved`);
    options.refuse(
      'lanes',
      `${each.join(' + ')} are ${reserved}, more than the ${concurrency} slots of the node; raise concurrency, or lower them`,
    );
  } else if (reserved === concurrency && reserving.length !== serveLanes?.length) {
    // Without `serveLanes` the default lane is served, and so is any that starves.
    options.refuse(
      'lanes',
      `all ${concurrency} slots of the node are reserved, so that other lanes and fallback buckets would never run a job; raise concurrency, or lower what is reserved`,
    );
  }
  return { lanes: read, ...(serveLanes && { serveLanes }) };
}

function readServeLanes(options: OptionSection): readonly string[] | undefined {
  const given = options.peek('serveLanes');
  if (given === undefined) return undefined;
  // Trimmed, since they are often split from a variable of the environment.
  const names = Array.isArray(given)
    ? Array.from(given, (name: unknown) => (typeof name === 'string' ? name.trim() : ''))
    : [];
  if (names.length > 0 && !names.some((name) => textFault(name, JOB_LIMITS.laneLength)))
    return [...new Set(names)];
  options.wrong(
    'serveLanes',
    `a list of names of lanes, of 1 to ${JOB_LIMITS.laneLength} characters each, such as ['default', 'mail']; a process that serves none has worker: false`,
  );
  return undefined;
}

function readLane(
  lane: OptionSection,
  buckets: OptionSection,
  slots: number,
  bufferSize: number,
): LaneSettings {
  const { reserved } = DEFAULTS.lane;
  const read = {
    concurrency: lane.whole('concurrency', slots, 1, MOST_SLOTS),
    reserved: lane.whole('reserved', reserved, 0, MOST_SLOTS),
    buckets: readBuckets(buckets),
    bufferSize: lane.whole('bufferSize', bufferSize, 0, MOST_BUFFERED),
  };
  if (read.concurrency > slots) {
    lane.refuse(
      'concurrency',
      `${read.concurrency} is more than the ${slots} slots of the node; raise concurrency, or lower this`,
    );
  }
  if (read.reserved > read.concurrency) {
    lane.refuse(
      'reserved',
      `${read.reserved} is more than the lane's concurrency (${read.concurrency}); lower it, or raise that`,
    );
  }
  return read;
}

function readBuckets(owner: OptionSection): LaneSettings['buckets'] {
  const value = owner.peek('buckets');
  if (!isPlainObject(value)) {
    if (value === undefined || typeof parseInteger(value) === 'number')
      return owner.whole('buckets', DEFAULTS.lane.buckets, 1, MOST_BUCKETS);
    owner.wrong('buckets', `a whole number from 1 to ${MOST_BUCKETS}, or one from 0 for each priority`);
    return DEFAULTS.lane.buckets;
  }
  const each = {} as Record<JobPriority, number>;
  owner.section('buckets', (given) => {
    for (const priority of JOB_PRIORITIES) each[priority] = given.whole(priority, 1, 0, MOST_BUCKETS);
  });
  if (Object.values(each).every((count) => count === 0)) {
    owner.refuse('buckets', 'switches every priority off; leave at least one, or leave the lane out');
  }
  return each;
}

/** A bucket that a node is to have. */
export interface PlannedBucket {
  readonly lane: string;
  /** Of jobs of this priority alone; absent: of all. */
  readonly priority?: PriorityRank;
}

/** A lane that a node serves, with what it is given. */
export interface ServedLane extends LaneSettings {
  readonly lane: string;
  readonly planned: readonly PlannedBucket[];
}

interface Settings {
  readonly concurrency: number;
  readonly lanes: ReadonlyMap<string, LaneSettings>;
  readonly serveLanes?: readonly string[];
  readonly maxCrashRedeliveries?: number;
}

/** Who allows no second run after a crash must not get one unasked: a job that was claimed ahead has its first crash free. */
export function defaultBufferSize(maxCrashRedeliveries: number | undefined): number {
  return maxCrashRedeliveries === 0 ? 0 : DEFAULTS.lane.bufferSize;
}

/** What a lane is given on this node, named by the configuration or not. */
export function laneSettings(
  { concurrency, lanes, maxCrashRedeliveries }: Settings,
  lane: string,
): LaneSettings {
  return (
    lanes.get(lane) ?? { concurrency, ...DEFAULTS.lane, bufferSize: defaultBufferSize(maxCrashRedeliveries) }
  );
}

/**
 * Those of `serveLanes`. Without it the default lane, the configured ones, and every lane that a handler's definition names: a lane in a definition works
 * without configuration. A node without handlers serves nothing.
 */
export function lanesOfNode(settings: Settings, handlerLanes: readonly string[]): readonly ServedLane[] {
  if (handlerLanes.length === 0) return [];
  const lanes = new Set(settings.serveLanes ?? ['default', ...settings.lanes.keys(), ...handlerLanes]);
  return [...lanes].map((lane) => {
    const given = laneSettings(settings, lane);
    return { lane, ...given, planned: plannedBuckets(lane, given.buckets) };
  });
}

/** Most urgent first. */
function plannedBuckets(lane: string, buckets: LaneSettings['buckets']): readonly PlannedBucket[] {
  if (typeof buckets === 'number') return Array.from({ length: buckets }, () => ({ lane }));
  return JOB_PRIORITIES.toReversed().flatMap((priority) =>
    Array.from({ length: buckets[priority] }, () => ({ lane, priority: rankOf(priority) })),
  );
}

/** The priorities that a node has switched off, by lane. */
export function disabledPriorities(
  lanes: readonly Pick<ServedLane, 'lane' | 'buckets'>[],
): Readonly<Record<string, readonly PriorityRank[]>> {
  const disabled: Record<string, readonly PriorityRank[]> = {};
  for (const { lane, buckets } of lanes) {
    if (typeof buckets === 'number') continue;
    const ranks = JOB_PRIORITIES.filter((priority) => buckets[priority] === 0).map(rankOf);
    if (ranks.length > 0) disabled[lane] = ranks;
  }
  return disabled;
}

/** What `serveLanes` means for this node; undefined without it. */
export function servedOnlyLine(
  { lanes, serveLanes }: Settings,
  handlerLanes: readonly string[],
): string | undefined {
  if (!serveLanes) return undefined;
  if (handlerLanes.length === 0) return 'serveLanes: this node has no handlers, and serves no lane';
  const shown = (names: readonly string[]): string => names.map((name) => showValue(name)).join(', ');
  const left = [...new Set([...handlerLanes, ...lanes.keys()])].filter((lane) => !serveLanes.includes(lane));
  return `serveLanes: this node serves ${shown(serveLanes)} only${left.length > 0 ? `; it leaves ${shown(left)} to other nodes` : ''}`;
}

/** One line for each lane of the configuration that no handler of this node names: it may be misspelt. */
export function doubtedLanes(
  { lanes, serveLanes }: Settings,
  handlerLanes: readonly string[],
): readonly string[] {
  const named = [...new Set(handlerLanes)];
  if (named.length === 0) return [];
  if (serveLanes) return unnamedLanes(serveLanes, named, () => 'serveLanes');
  const configured = [...lanes.keys()];
  const unlike = named
    .filter((lane) => lane !== 'default' && !lanes.has(lane))
    .flatMap((lane) => {
      const near = nearest(lane, configured);
      // Where the configured one has a handler of its own as well; else the line below says it.
      if (near === undefined || !named.includes(near)) return [];
      return [
        `a handler of this node names the lane ${showValue(lane)}, which the option lanes does not; misspelt? did you mean ${showValue(near)}? ` +
          'It is served all the same, with what lanes have by default',
      ];
    });
  return [...unlike, ...unnamedLanes(configured, named, (lane) => `lanes.${lane}`)];
}

function unnamedLanes(
  configured: readonly string[],
  named: readonly string[],
  optionOf: (lane: string) => string,
): string[] {
  return configured
    .filter((lane) => lane !== 'default' && !named.includes(lane))
    .map((lane) => {
      const near = nearest(lane, named);
      return (
        `${optionOf(lane)}: no handler of this node names the lane ${showValue(lane)}; misspelt?` +
        (near === undefined ? '' : ` did you mean ${showValue(near)}?`) +
        ' It is served all the same, for jobs whose enqueue names it'
      );
    });
}
