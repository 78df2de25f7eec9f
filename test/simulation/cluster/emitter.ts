/** Emits the values of one execution, for a handler whose plan has `emits`. Each value names the call that has emitted it. */
import type { JobContext, StepContext } from '../../../lib/index.js';
import type { Emission, Emitted, Passage, StreamHistory } from '../stream-history.js';
import { SECRET } from './definitions.js';

interface Result {
  readonly workId: number;
}

export class Emitter {
  readonly #passages: Passage[] = [];

  constructor(
    private readonly streams: StreamHistory,
    private readonly ctx: JobContext,
  ) {}

  /** Emits one value from the handler's own code. */
  own(at: string): void {
    this.#passages.push({ at, workIds: [] });
    this.ctx.emit(nextValueOf(this.#begin(at, false)));
  }

  /** Emits values before and after `work`, which can emit more. The values take turns between `step.emit` and `ctx.emit`. */
  async inStep<T extends Result>(
    at: string,
    step: StepContext,
    work: (emit: () => void) => T | Promise<T>,
  ): Promise<T> {
    const emission = this.#begin(at, true);
    const emit = (): void => (emission.count % 2 === 1 ? step : this.ctx).emit(nextValueOf(emission));
    emit();
    const result = await work(emit);
    emit();
    emission.workId = result.workId;
    return result;
  }

  /** Notes that the handler has got the result of a step. */
  received({ workId }: Result): void {
    this.#passages.at(-1)!.workIds.push(workId);
  }

  /** Emits the last value. The handler must return next. */
  end(): void {
    this.own('end');
    const { jobId, claimSeq } = this.ctx;
    this.streams.scripts.push({ jobId, claimSeq: Number(claimSeq), passages: this.#passages });
  }

  #begin(at: string, isStep: boolean): Emission {
    const { emissions } = this.streams;
    const emission = { no: emissions.length, at, isStep, claimSeq: Number(this.ctx.claimSeq), count: 0 };
    emissions.push(emission);
    return emission;
  }
}

function nextValueOf(emission: Emission): Emitted {
  return { emission: emission.no, index: emission.count++, secret: SECRET };
}
