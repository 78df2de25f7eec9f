/**
 * Makes the idempotency keys of one job's steps. A key must fit into an HTTP header, must belong to one step only, and must never change
 * while its step is under way, because a changed key charges twice.
 *
 * - A readable key is `<job id>:<step name>`. After an older release has restarted the job, it ends with `:<restarts>`.
 * - A hashed key is `<job id>.<restarts>.<hash of the name>`. It is used when the readable key does not survive a header, and after a restart,
 *   where `charge` would get the key that `charge:1` had. Older releases do not know this format, so the job is marked before it is used.
 */
import { createHash } from 'node:crypto';
import type { Replay } from './replay.js';

/** `fetch` and `node:http` send these characters unchanged, but trim the whitespace at the end. */
const HEADER_SAFE = /^[\t\x20-\x7e\x80-\xff]*[\x21-\x7e\x80-\xff]$/;

export class IdempotencyKeys {
  #marking: Promise<void> | undefined;

  constructor(
    private readonly jobId: string,
    private readonly replay: Replay,
  ) {}

  /** Must be called inside busy work, before the first record of the step. Returns a promise only when the job has to be marked first. */
  keyOf(name: string): string | Promise<string> {
    const { records } = this.replay;
    const { restarts, hashesAllKeys, keptKeys } = records.round;
    const readable = restarts === 0 ? `${this.jobId}:${name}` : `${this.jobId}:${name}:${restarts}`;
    if (!hashesAllKeys && HEADER_SAFE.test(readable)) return readable;
    if (keptKeys ? keptKeys.includes(name) : records.get(name) !== undefined) return readable;
    const hashed = `${this.jobId}.${restarts}.${createHash('sha256').update(name).digest('hex').slice(0, 32)}`;
    return keptKeys ? hashed : (this.#marking ??= this.#mark()).then(() => hashed);
  }

  #mark(): Promise<void> {
    const { records } = this.replay;
    const keptKeys = records.openSteps().filter((name) => !HEADER_SAFE.test(name));
    return this.replay.write({
      records: [records.roundRecord({ ...records.round, keptKeys })],
      hashesKeys: true,
    });
  }
}
