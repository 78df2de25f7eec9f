/**
 * Creates the idempotency keys for the steps of one job. `Attempts` calls this. A key must be valid in an HTTP header,
 * must be unique to its step, and must never change between attempts, because a changed key could charge a customer
 * twice. The keys change only when the job restarts, which means that it is redriven after a complete undo. A renamed
 * step keeps the key of its former name (see step-names.ts). There are two formats:
 *
 * - A readable key is `<job id>:<step name>`. If an older release has restarted the job, the key ends with
 *   `:<restarts>`.
 * - A hashed key is `<job id>.<restarts>.<hash of the name>`. It is used if the readable key is not safe in a header.
 *   It is also used after a restart, where the step `charge` would otherwise get the former key of a step named
 *   `charge:1`. The job first records that it uses this format, which 0.1.0 did not have.
 */
import { createHash } from 'node:crypto';
import type { Replay } from './replay.js';

/** Matches header values that `fetch` and `node:http` send unchanged. Both would trim whitespace at the end. */
const HEADER_SAFE = /^[\t\x20-\x7e\x80-\xff]*[\x21-\x7e\x80-\xff]$/;

export class IdempotencyKeys {
  #marking: Promise<void> | undefined;

  constructor(
    private readonly jobId: string,
    private readonly replay: Replay,
  ) {}

  /**
   * Returns the step's idempotency key. The result is a promise only if the store must first record that this job uses
   * hashed keys. Call this inside `Replay.busy`, before the step's first record is written.
   */
  keyOf(step: string): string | Promise<string> {
    const { records } = this.replay;
    const name = records.keyNameOf(step);
    const { restarts, hashesAllKeys, keptKeys } = records.round;
    const readable = restarts === 0 ? `${this.jobId}:${name}` : `${this.jobId}:${name}:${restarts}`;
    if (!hashesAllKeys && HEADER_SAFE.test(readable)) return readable;
    if (keptKeys ? keptKeys.includes(name) : records.get(name) !== undefined) return readable;
    const hashed = `${this.jobId}.${restarts}.${createHash('sha256').update(name).digest('hex').slice(0, 32)}`;
    return keptKeys ? hashed : (this.#marking ??= this.#mark()).then(() => hashed);
  }

  /**
   * Records that the job uses idempotency keys that contain a hash of the step name. Steps that were already
   * started under 0.1.0 keep their unhashed keys.
   */
  #mark(): Promise<void> {
    const { records } = this.replay;
    const keptKeys = records.openSteps().filter((name) => !HEADER_SAFE.test(name));
    return this.replay.write({ records: [records.roundRecord({ ...records.round, keptKeys })] });
  }
}
