import { jsonText } from '../jobs/json-writer.js';
import { PostgresStepStore } from '../stores/postgres/postgres-step-store.js';
import { type PostgresSession } from '../stores/postgres/session.js';
import { eraseSent, rewindSignals } from '../stores/postgres/postgres-test-support.js';
import { type StoreTransaction } from '../store/job-store.js';
import { type BatchState, type NewBatch, type NewSignal } from '../store/step-store.js';

/** Remembers the signals and batches that an application has sent: they belong to no job, and their rows outlive it. */
export class RecordingStepStore extends PostgresStepStore {
  readonly batchIds = new Set<string>();
  readonly #session: PostgresSession;
  readonly #signals: Omit<NewSignal, 'payload'>[] = [];

  constructor(session: PostgresSession) {
    super(session);
    this.#session = session;
  }

  override signal(signal: NewSignal, transaction?: StoreTransaction): Promise<void> {
    const { name, key, id } = signal;
    return super.signal(signal, transaction).then(() => void this.#signals.push({ name, key, id }));
  }

  override openBatch(batch: NewBatch, transaction?: StoreTransaction): Promise<BatchState> {
    this.batchIds.add(batch.id);
    return super.openBatch(batch, transaction);
  }

  /** @param all - also those that others have sent. */
  async forget(all: boolean): Promise<void> {
    const [signals, batchIds] = [this.#signals.splice(0), [...this.batchIds]];
    this.batchIds.clear();
    if (all || signals.length + batchIds.length > 0)
      await this.#session.app(eraseSent, [all, jsonText(signals), batchIds]);
  }

  /** A signal that was sent after time travel lies in the future, and would count for the jobs of the next test. */
  async rewind(): Promise<void> {
    if (this.#signals.length > 0 && this.#session.offsetMs > 0)
      await this.#session.app(rewindSignals, [jsonText(this.#signals)]);
  }
}
