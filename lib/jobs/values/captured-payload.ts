/**
 * Captures a payload in the tick in which the app hands it over. The schema may run much later, and the caller may have
 * changed its object by then. `payload-codec.ts` validates the captured form, and reports the errors of the capture.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { writeResult } from './gap-finder.js';
import { gapsIn } from './gaps.js';
import { JsonFault, JsonTooLarge, JsonWriter } from './json-writer.js';

export class CapturedPayload {
  /** The JSON text, or undefined if the value cannot be stored. */
  readonly json: string | undefined;
  /** True if the JSON form differs from the value in a way that could matter to a schema. */
  readonly differsAsJson: boolean = false;
  /** The JSON of a `GapList`, if the value holds a result with members that were not stored. */
  readonly gaps: string | undefined;
  readonly #fault: unknown;

  /**
   * Never throws.
   *
   * @param value - The caller's own object, which may change at any time.
   * @param root - The name of the payload in the paths of error messages.
   */
  constructor(
    readonly value: unknown,
    private readonly hasSchema: boolean,
    readonly maxBytes: number,
    readonly root = 'payload',
  ) {
    const writer = new JsonWriter(hasSchema ? 'schema' : 'strict', root, maxBytes);
    try {
      // JSON has no undefined, so a missing payload is stored as null.
      const json = value === undefined ? 'null' : writer.write(value);
      // A schema finds those members when it reads them.
      if (writer.hasGuards && !hasSchema) this.gaps = gapsIn(writeResult(value, maxBytes));
      this.json = json;
      this.differsAsJson = writer.changed;
    } catch (error) {
      this.#fault = error;
    }
  }

  /** @throws `PAYLOAD_NOT_JSON`, `PAYLOAD_TOO_LARGE` */
  requireJson(jobName: string): string {
    if (this.json !== undefined) return this.json;
    const fault = this.#fault;
    if (fault instanceof JsonTooLarge)
      throw ratchetError('PAYLOAD_TOO_LARGE', jobName, this.maxBytes, this.root);
    if (!(fault instanceof JsonFault)) throw fault;
    throw ratchetError('PAYLOAD_NOT_JSON', jobName, fault.path, fault.problem, { cause: fault.cause });
  }

  /** True if the caller has changed its object since the capture. This writes the JSON again. */
  isOutdated(): boolean {
    return new CapturedPayload(this.value, this.hasSchema, this.maxBytes).json !== this.json;
  }
}

/** A payload for a job whose definition is not known yet, as in the update of a schedule. */
export interface EarlyPayload {
  readonly withSchema: CapturedPayload;
  readonly withoutSchema: CapturedPayload;
}

/** Captures the value in both ways, because a schema decides whether a value such as a `Date` is accepted. */
export function captureEarly(value: unknown, maxBytes: number): EarlyPayload {
  return {
    withSchema: new CapturedPayload(value, true, maxBytes),
    withoutSchema: new CapturedPayload(value, false, maxBytes),
  };
}
