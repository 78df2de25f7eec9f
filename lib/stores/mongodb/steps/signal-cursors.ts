/**
 * Remembers how far a job has received the signals of one name and key, so that `waits.ts` does not fetch them again.
 * A transaction can commit a signal behind a cursor. So a cursor is only valid while the number of signals behind it is
 * unchanged, which the server counts in the index. Cursors are not stored: without one, a check reads from the start.
 */
import { SIGNAL_RETENTION_MS } from '../../../jobs/definition/steps.js';
import type { SignalScope } from '../../../store/steps/step-store.js';
import type { Database } from '../database.js';
import { reaching, type SignalDocument, signalsOf } from './step-documents.js';

/** For fewer signals, the read that all jobs share is cheaper than the commands for a cursor. */
const MIN_SKIPPED = 32;
const MAX_CURSORS = 10_000;
/** A deleted signal could hide a late one in the count, so a cursor expires this long before its oldest signal. */
const RETENTION_MARGIN_MS = 3_600_000;

interface Reader extends SignalScope {
  readonly job: { readonly _id: string };
  readonly topic: string;
  readonly sinceMs: number;
}

interface SignalCursor {
  /** The time of a signal that the job has received. The next read includes this signal. */
  readonly at: Date;
  /** The number of signals before `at`. The job has received all of them. */
  readonly skipped: number;
  readonly expiresAtMs: number;
}

export class SignalCursors {
  readonly #cursors = new Map<string, SignalCursor>();

  constructor(private readonly database: Database) {}

  has(reader: Reader): boolean {
    return this.#cursors.has(keyOf(reader));
  }

  /** Returns the cursor and forgets it, so that only `advance` keeps a cursor alive. */
  take(reader: Reader): SignalCursor | undefined {
    const cursor = this.#cursors.get(keyOf(reader));
    this.#cursors.delete(keyOf(reader));
    return cursor;
  }

  /** Call this after the read from the cursor. A signal of that read could otherwise overtake an earlier signal. */
  async isValid(reader: Reader, { at, skipped, expiresAtMs }: SignalCursor): Promise<boolean> {
    const filter = {
      topic: reader.topic,
      at: { $gte: new Date(reader.sinceMs), $lt: at },
      ...reaching(reader),
    };
    const count = await signalsOf(this.database).countDocuments(filter, { hint: 'topic' });
    return count === skipped && this.database.now.getTime() < expiresAtMs;
  }

  /** @param listed - The signals from the cursor `from` on, or else from the reader's start, in order and without a gap. */
  advance(
    reader: Reader,
    listed: readonly Pick<SignalDocument, 'at' | 'identity'>[],
    taken: ReadonlySet<string>,
    from?: SignalCursor,
  ): void {
    const next = listed.findIndex(({ identity }) => !taken.has(identity));
    const [first, last] = [listed[0], listed[(next < 0 ? listed.length : next) - 1]];
    if (!first || !last) return;
    const skipped = (from?.skipped ?? 0) + listed.findIndex(({ at }) => at >= last.at);
    const expiresAtMs = from?.expiresAtMs ?? first.at.getTime() + SIGNAL_RETENTION_MS - RETENTION_MARGIN_MS;
    if (skipped >= MIN_SKIPPED) this.#cursors.set(keyOf(reader), { at: last.at, skipped, expiresAtMs });
    const [oldest = ''] = this.#cursors.keys();
    if (this.#cursors.size > MAX_CURSORS) this.#cursors.delete(oldest);
  }
}

function keyOf({ job, topic, sinceMs, tenant, perTenant }: Reader): string {
  return `${job._id} ${topic} ${sinceMs} ${perTenant} ${tenant}`;
}
