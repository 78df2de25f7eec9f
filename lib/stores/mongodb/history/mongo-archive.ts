/**
 * Implements `ArchiveStore` for MongoDB. The archiver calls this class, and retention reads the state. The collection
 * `archive` has one document while archiving is on.
 */
import type { Collection } from 'mongodb';
import {
  type ArchivePage,
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveState,
  type ArchiveStore,
  NOTHING_ARCHIVED,
} from '../../../store/upkeep/archive-store.js';
import type { RetentionRequest } from '../../../store/upkeep/upkeep.js';
import type { Database } from '../database.js';
import { VIEW } from '../jobs/job-document.js';
import { allOf } from '../jobs/job-filter.js';
import { readBounded, viewOf } from '../jobs/job-views.js';
import { type EndedKey, endedWithin, expiredBeforeMs, EXPIRY_TIMEOUT_MS, nextEnded } from './expired-jobs.js';

const STATE = { _id: 'state' };

interface ArchiveDocument {
  readonly _id: string;
  /** The `ArchiveProgress` as JSON text. */
  readonly progress: string;
  readonly savedAt: Date;
  readonly runId?: string;
}

export class MongoArchive implements ArchiveStore {
  readonly #states: Collection<ArchiveDocument>;

  constructor(private readonly database: Database) {
    this.#states = database.collection('archive');
  }

  state(): Promise<ArchiveState | undefined> {
    return this.database.request('app', () => readArchiveState(this.database));
  }

  turnOn(): Promise<void> {
    return this.database.request('service', async () => {
      const first = { progress: JSON.stringify(NOTHING_ARCHIVED), savedAt: this.database.now };
      await this.#states.updateOne(STATE, { $setOnInsert: first }, { upsert: true });
    });
  }

  async turnOff(): Promise<void> {
    await this.database.request('app', () => this.#states.deleteOne(STATE));
  }

  takeOver(runId: string): Promise<ArchiveProgress | undefined> {
    return this.database.request('service', async () => {
      const state = await this.#states.findOneAndUpdate(STATE, { $set: { runId } });
      return state ? (JSON.parse(state.progress) as ArchiveProgress) : undefined;
    });
  }

  save(runId: string, progress: ArchiveProgress): Promise<boolean> {
    return this.database.request('service', async () => {
      const saved = { progress: JSON.stringify(progress), savedAt: this.database.now };
      return (await this.#states.updateOne({ ...STATE, runId }, { $set: saved })).matchedCount > 0;
    });
  }

  async nextSpan(
    source: ArchiveSource,
    fromMs: number,
    request: RetentionRequest,
  ): Promise<ArchiveSpan | undefined> {
    const expiry = (): Promise<number> => expiredBeforeMs(this.database, source, request);
    const untilMs = await this.database.request('service', expiry, EXPIRY_TIMEOUT_MS);
    return untilMs > fromMs ? { fromMs, untilMs } : undefined;
  }

  page(source: ArchiveSource, span: ArchiveSpan, limit: number, cursor?: string): Promise<ArchivePage> {
    const { database } = this;
    const range = endedWithin(source, span);
    const [endedMs, _id] = cursor?.split(' ') ?? [];
    const after = _id === undefined ? undefined : { _id, endedAt: new Date(Number(endedMs)) };
    return database.request('app', async () => {
      const keys = await nextEnded(database, range, limit + 1, after);
      const taken = keys.slice(0, limit);
      const { jobs, isCut } = await readBounded(
        database.jobs.find(allOf({ _id: { $in: taken.map((key) => key._id) } }, range), {
          projection: VIEW,
          sort: { endedAt: 1, _id: 1 },
          hint: '_id_',
          batchSize: limit + 1,
        }),
      );
      const last = (isCut ? jobs : taken).at(-1) as EndedKey | undefined;
      const hasMore = last && (isCut || keys.length > limit);
      return {
        jobs: jobs.map((job) => viewOf(job, database.now)),
        cursor: hasMore ? `${last.endedAt.getTime()} ${last._id}` : undefined,
      };
    });
  }
}

export async function readArchiveState(database: Database): Promise<ArchiveState | undefined> {
  const state = await database.collection<ArchiveDocument>('archive').findOne(STATE);
  return state
    ? { progress: JSON.parse(state.progress) as ArchiveProgress, savedAt: state.savedAt }
    : undefined;
}
