/** Holds what the jobs of a run have emitted, and what their readers have got. `checks/streams.ts` judges it. */
import type { StreamEnd, StreamValue } from '../../lib/index.js';
import type { Span } from './history.js';

/** One call of a step's function or of a compensation, or one value of the handler's own code. */
export interface Emission {
  /** The position in `StreamHistory.emissions`. */
  readonly no: number;
  /** The name of a step, `undo <step>`, or a place in the handler. */
  readonly at: string;
  readonly isStep: boolean;
  readonly claimSeq: number;
  /** The number of values so far. */
  count: number;
  /** The `workId` in the result, once the function has returned. */
  workId?: number;
}

/** The argument of `emit`. */
export interface Emitted {
  readonly emission: number;
  readonly index: number;
  readonly secret: string;
}

/** One value of the handler's own code, and the results that the handler received before its next value. */
export interface Passage {
  readonly at: string;
  readonly workIds: number[];
}

/** An execution whose handler has returned. */
export interface Script {
  readonly jobId: string;
  readonly claimSeq: number;
  readonly passages: readonly Passage[];
}

/** What a reader held when it got the end or an error. The span is that of the reader's last connection. */
export interface Reading extends Span {
  readonly jobId: string;
  /** A late reader begins after the job has ended, and no fault strikes it. */
  readonly isLate: boolean;
  readonly values: readonly StreamValue<Emitted>[];
  readonly drops: number;
  readonly connections: number;
  /** Undefined if the reader has failed, or was still waiting at the end of the run. */
  readonly status?: StreamEnd['status'] | undefined;
  readonly errorCode?: string | undefined;
  /** For a late reader, the `workId` of each step that was recorded as succeeded. */
  readonly recordedWorkIds?: readonly number[];
}

export class StreamHistory {
  readonly emissions: Emission[] = [];
  readonly scripts: Script[] = [];
  readonly readings: Reading[] = [];
  /** The jobs that no longer exist at the end of the run. */
  readonly deletedIds = new Set<string>();
  /** The deleted jobs whose stream is still stored at the end of the run. */
  readonly leftoverIds: string[] = [];

  /** Shows each value as its place, its claim, and its position in its attempt. */
  describe(values: Reading['values']): string {
    const texts = values.map(({ value: { emission, index } }) => {
      const { at, claimSeq, isStep } = this.emissions[emission]!;
      return isStep ? `${at}@${claimSeq}#${emission}.${index}` : `${at}@${claimSeq}`;
    });
    return `[${texts.join(', ')}]`;
  }
}

/** Names the rare things that readers have met, for `pathsOf`. */
export function streamPaths({ readings }: StreamHistory): string[] {
  return readings.flatMap(({ isLate, drops, connections, status, errorCode }) =>
    isLate
      ? []
      : [
          `reader got ${status ?? errorCode}`,
          ...(drops > 0 ? ['reader got a drop'] : []),
          ...(connections > 1 ? ['reader reconnected'] : []),
        ],
  );
}

/** Returns the lines of the timeline for the readers of one job. */
export function streamLines(streams: StreamHistory, id: string): [atMs: number, text: string][] {
  return streams.readings
    .filter(({ jobId }) => jobId === id)
    .map(({ isLate, fromMs, toMs, status, errorCode, values }) => [
      toMs,
      `gives a ${isLate ? 'late' : 'live'} reader from ${fromMs}: ${status ?? errorCode} ${streams.describe(values)}`,
    ]);
}
