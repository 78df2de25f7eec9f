/**
 * Reads the lane options of the module, and works out which lanes and buckets a node serves. lib/nest calls this to
 * resolve the options and to log about lanes at startup. The worker calls it to plan its buckets.
 */
import { counted, nearest, showValue } from '../errors/wording.js';
import type { OptionSection } from '../support/input/option-section.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { isPlainObject, textFault } from '../support/input/reader.js';
import { parseInteger } from '../support/input/values.js';
import { JOB_LIMITS } from '../jobs/rules/job-rules.js';
import { hasListSyntax } from '../jobs/rules/lane-names.js';
import { JOB_PRIORITIES, type JobPriority, type PriorityRank, rankOf } from '../jobs/definition/priority.js';
import { DEFAULTS } from './defaults.js';
import type { LaneSettings, WorkerSettings } from './worker-settings.js';

const MAX_SLOTS = 10_000;
const MAX_BUCKETS = 50;
const MAX_BUFFER_SIZE = 10_000;

/**
 * Reads the options `serveLanes`, `lanes` and `buckets`, and checks that the lanes fit into the `concurrency` of the
 * node.
 */
export function readLanes(
  options: OptionSection,
  concurrency: number,
  bufferSize: number,
): Pick<WorkerSettings, 'lanes' | 'serveLanes'> {
  const serveLanes = readServeLanes(options);
  // Nodes of different sizes may share one `lanes` option, so only the lanes that this node serves must fit its slots.
  const serves = (name: string): boolean => serveLanes?.includes(name) ?? true;
  const read = new Map<string, LaneSettings>();
  const hasTopLevelBuckets = options.has('buckets');
  const addLane = (name: string, lane: OptionSection): void => {
    const fault = textFault(name, JOB_LIMITS.laneLength);
    if (fault)
      options.refuse(
        'lanes',
        `contains the invalid lane name ${showValue(name)}. A lane name must be ${fault}.`,
      );
    const usesTopLevelBuckets = hasTopLevelBuckets && name === 'default';
    if (usesTopLevelBuckets && lane.has('buckets')) {
      lane.refuse('buckets', 'cannot be combined with the top-level option buckets. Set only one of them.');
    }
    const slots = serves(name) ? concurrency : MAX_SLOTS;
    read.set(name, readLane(lane, usesTopLevelBuckets ? options : lane, slots, bufferSize));
  };
  options.section('lanes', (lanes) => {
    const names = hasTopLevelBuckets ? new Set(['default', ...lanes.keys()]) : lanes.keys();
    for (const name of names) lanes.section(name, (lane) => addLane(name, lane));
  });
  // A name that `lanes` also lists is meant as it is, so a node can still serve stored jobs in such a lane.
  const stray = serveLanes?.find((name) => hasListSyntax(name) && !read.has(name));
  if (stray !== undefined) {
    options.refuse(
      'serveLanes',
      `contains ${showValue(stray)}, which has a quote, a bracket or a comma of a list. If the names come from an ` +
        'environment variable, remove its quotes, which Docker keeps, and split it at the commas. ' +
        'If a lane really has this name, also add it to the option lanes.',
    );
  }
  const reserving = [...read].filter(([name, lane]) => serves(name) && lane.reserved > 0);
  const reserved = reserving.reduce((sum, [, lane]) => sum + lane.reserved, 0);
  if (reserved > concurrency) {
    const each = reserving.map(([name]) => `lanes.${name}.reserved`);
    options.refuse(
      'lanes',
      `reserves ${reserved} slots (${each.join(' + ')}), but the node has only ${counted(concurrency, 'slot')}. ` +
        'Raise concurrency, or reserve fewer slots.',
    );
  } else if (reserved === concurrency && reserving.length !== serveLanes?.length) {
    // Lanes may reserve all slots of the node only if every lane in `serveLanes` has a reservation. Without
    // `serveLanes`, the node also needs slots for the default lane, and for lanes that no other node serves.
    options.refuse(
      'lanes',
      `reserves every slot of the node (concurrency is ${concurrency}), so other lanes and fallback buckets could ` +
        'never run a job. Raise concurrency, or reserve fewer slots.',
    );
  }
  return { lanes: read, ...(serveLanes && { serveLanes }) };
}

function readServeLanes(options: OptionSection): readonly string[] | undefined {
  const given = options.peek('serveLanes');
  if (given === undefined) return undefined;
  // The names are trimmed, because they often come from splitting an environment variable at its commas.
  const names = Array.isArray(given)
    ? Array.from(given, (name: unknown) => (typeof name === 'string' ? name.trim() : ''))
    : [];
  if (names.length > 0 && !names.some((name) => textFault(name, JOB_LIMITS.laneLength)))
    return [...new Set(names)];
  options.wrong(
    'serveLanes',
    `a non-empty array of lane names with 1 to ${JOB_LIMITS.laneLength} characters each, ` +
      `such as ['default', 'mail']. ` +
      'If this process should serve no lane, set worker: false.',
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
    concurrency: lane.whole('concurrency', slots, 1, MAX_SLOTS),
    reserved: lane.whole('reserved', reserved, 0, MAX_SLOTS),
    buckets: readBuckets(buckets),
    bufferSize: lane.whole('bufferSize', bufferSize, 0, MAX_BUFFER_SIZE),
  };
  if (read.concurrency > slots) {
    lane.refuse(
      'concurrency',
      `must be at most ${slots}, the concurrency of the node, but it is ${read.concurrency}. ` +
        'Lower this value, or raise the top-level concurrency.',
    );
  }
  if (read.reserved > read.concurrency) {
    lane.refuse(
      'reserved',
      `must be at most ${read.concurrency}, the concurrency of the lane, but it is ${read.reserved}. ` +
        'Lower this value, or raise the concurrency of the lane.',
    );
  }
  return read;
}

function readBuckets(owner: OptionSection): LaneSettings['buckets'] {
  const value = owner.peek('buckets');
  if (!isPlainObject(value)) {
    if (value === undefined || typeof parseInteger(value) === 'number')
      return owner.whole('buckets', DEFAULTS.lane.buckets, 1, MAX_BUCKETS);
    owner.wrong(
      'buckets',
      `a whole number from 1 to ${MAX_BUCKETS}, or an object with a number from 0 to ${MAX_BUCKETS} for ` +
        'each priority',
    );
    return DEFAULTS.lane.buckets;
  }
  const each = {} as Record<JobPriority, number>;
  owner.section('buckets', (given) => {
    for (const priority of JOB_PRIORITIES) each[priority] = given.whole(priority, 1, 0, MAX_BUCKETS);
  });
  if (Object.values(each).every((count) => count === 0)) {
    owner.refuse(
      'buckets',
      'cannot be 0 for every priority. Give at least one priority a bucket, or remove the lane.',
    );
  }
  return each;
}

/** A bucket that the node should open. */
export interface PlannedBucket {
  readonly lane: string;
  /** The only priority that the bucket serves. If absent, the bucket serves all priorities. */
  readonly priority?: PriorityRank;
}

/** A lane that this node serves, with its settings and the buckets to open for it. */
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

/**
 * Returns the default `bufferSize` of a lane, which is how many jobs a bucket may claim before slots are free. If a
 * node crashes, the first crash is not counted against such a job, so the job could run twice. An app that forbids a
 * second run with `maxCrashRedeliveries: 0` therefore gets no buffer by default.
 */
export function defaultBufferSize(maxCrashRedeliveries: number | undefined): number {
  return maxCrashRedeliveries === 0 ? 0 : DEFAULTS.lane.bufferSize;
}

/** Returns the settings of a lane on this node. A lane that is not in the `lanes` option gets the defaults. */
export function laneSettings(
  { concurrency, lanes, maxCrashRedeliveries }: Settings,
  lane: string,
): LaneSettings {
  return (
    lanes.get(lane) ?? { concurrency, ...DEFAULTS.lane, bufferSize: defaultBufferSize(maxCrashRedeliveries) }
  );
}

/**
 * Returns the lanes that this node serves. If `serveLanes` is set, these are exactly the listed lanes. Otherwise they
 * are the default lane, the configured lanes, and the lanes of all handlers, so a lane in a definition works without
 * configuration. A node without handlers serves no lane.
 *
 * @param halvedLane - A lane that gets only half of the node's slots, unless the `lanes` option lists it.
 */
export function lanesOfNode(
  settings: Settings,
  handlerLanes: readonly string[],
  halvedLane?: string,
): readonly ServedLane[] {
  if (handlerLanes.length === 0) return [];
  const lanes = new Set(settings.serveLanes ?? ['default', ...settings.lanes.keys(), ...handlerLanes]);
  return [...lanes].map((lane) => {
    const given = laneSettings(settings, lane);
    const isHalved = lane === halvedLane && !settings.lanes.has(lane);
    const concurrency = isHalved ? Math.max(1, Math.floor(given.concurrency / 2)) : given.concurrency;
    return { lane, ...given, concurrency, planned: plannedBuckets(lane, given.buckets) };
  });
}

/** Returns the buckets to open for a lane, with the highest priority first. */
function plannedBuckets(lane: string, buckets: LaneSettings['buckets']): readonly PlannedBucket[] {
  if (typeof buckets === 'number') return Array.from({ length: buckets }, () => ({ lane }));
  return JOB_PRIORITIES.toReversed().flatMap((priority) =>
    Array.from({ length: buckets[priority] }, () => ({ lane, priority: rankOf(priority) })),
  );
}

/** Returns the priorities that have 0 buckets on this node, by lane. */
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

/**
 * Returns the startup log line that says which lanes this node serves. Returns `undefined` if `serveLanes` is not set.
 */
export function servedOnlyLine(
  { lanes, serveLanes }: Settings,
  handlerLanes: readonly string[],
): string | undefined {
  if (!serveLanes) return undefined;
  if (handlerLanes.length === 0)
    return 'serveLanes is set, but this node has no handlers, so it serves no lane.';
  const shown = (names: readonly string[]): string => names.map((name) => showValue(name)).join(', ');
  const left = [...new Set([...handlerLanes, ...lanes.keys()])].filter((lane) => !serveLanes.includes(lane));
  return (
    `serveLanes limits this node to ${shown(serveLanes)}.` +
    (left.length > 0 ? ` Other nodes must run the jobs of ${shown(left)}.` : '')
  );
}

/**
 * Warns if a handler's lane is not configured, and a configured lane with a very similar name has no handler. Nothing
 * else would show that a misspelled lane has lost its settings.
 */
export function warnOfSimilarLanes(
  { lanes, serveLanes }: Settings,
  handlerLanes: readonly string[],
  logger: EngineLogger,
): void {
  const configured = serveLanes ?? [...lanes.keys()];
  const [option, effect] = serveLanes
    ? ['serveLanes', 'The node does not serve that lane.']
    : ['lanes', 'The node serves that lane with the default settings.'];
  const unused = configured.filter((lane) => !handlerLanes.includes(lane));
  for (const lane of new Set(handlerLanes)) {
    const near = configured.includes(lane) ? undefined : nearest(lane, unused);
    if (near !== undefined) logger.warn('LANE_NOT_CONFIGURED', { lane, option, near, effect });
  }
}
