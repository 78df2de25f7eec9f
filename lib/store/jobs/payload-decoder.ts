/**
 * Decodes the payloads of claimed jobs, for the worker and the test kit. A job that was stored without its schema, such as
 * the run of a schedule, gets its generated defaults here. Nothing may act on such a payload before its pins are stored,
 * because the node could crash, and the next execution would then generate other values.
 *
 * A job that needs no new pins costs no request.
 */
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { withPins } from '../../jobs/values/job-extras.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { decodeStored } from '../../jobs/values/stored-payload.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { ClaimedJob } from '../queue/exchange.js';
import type { ClaimPins, JobRecords } from './job-records.js';

/** Says that a job's pins were not stored, which is no fault of the job. Without a `cause`, the job is locked or its claim is lost. */
export class PinsNotStored extends Error {
  override readonly name = 'PinsNotStored';

  constructor(cause?: unknown) {
    super("The generated values of the job's payload could not be stored.", { cause });
  }
}

/** A caller may give up on a slow schema, and decode the job again. Both calls must then end with the same pins. */
const writes = new WeakMap<ClaimedJob, Promise<void>>();

export class PayloadDecoder {
  /** The pins that wait for the next request, which starts when the previous request has ended. */
  #next: { readonly jobs: ClaimPins[]; readonly stored: Promise<ReadonlySet<string>> } | undefined;
  #previous: Promise<unknown> = Promise.resolve();

  constructor(private readonly store: Pick<JobRecords, 'pinPayloads'>) {}

  /**
   * Returns the payload that the handler receives. New pins also replace `job.metadata`. Returns or throws immediately if
   * `decodeStored` does, and no pins are new.
   *
   * @throws {@link PinsNotStored}, or an error of `decodeStored`.
   */
  decode(definition: JobDefinition, job: ClaimedJob): MaybePromise<unknown> {
    const earlier = writes.get(job);
    return andThen(earlier, () =>
      andThen(decodeStored(definition, job), ({ payload, newPins }) => {
        if (writes.get(job) !== earlier) return this.decode(definition, job);
        if (!newPins) return payload;
        const write = this.#pin(job, jsonText(newPins));
        writes.set(job, write);
        return write.then(() => payload);
      }),
    );
  }

  async #pin(job: ClaimedJob, pins: string): Promise<void> {
    const { id, claimSeq, metadata } = job;
    const next = (this.#next ??= this.#planRequest());
    next.jobs.push({ id, claimSeq, pins });
    if (!(await next.stored).has(`${id} ${claimSeq}`)) throw new PinsNotStored();
    const text = withPins(metadata === undefined ? undefined : jsonText(metadata), pins);
    Object.assign(job, { metadata: JSON.parse(text) as unknown });
  }

  #planRequest(): { jobs: ClaimPins[]; stored: Promise<ReadonlySet<string>> } {
    const jobs: ClaimPins[] = [];
    const stored = this.#previous.then(async () => {
      this.#next = undefined;
      try {
        const pinned = await this.store.pinPayloads(jobs);
        return new Set(pinned.map(({ id, claimSeq }) => `${id} ${claimSeq}`));
      } catch (error) {
        throw new PinsNotStored(error);
      }
    });
    this.#previous = stored.catch(() => undefined);
    return { jobs, stored };
  }
}
