/** Implements `ArchiveStore` for the memory store. `MemoryStore` creates this class. */
import {
  type ArchivePage,
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveState,
  type ArchiveStore,
  NOTHING_ARCHIVED,
} from '../../store/upkeep/archive-store.js';
import type { RetentionRequest } from '../../store/upkeep/upkeep.js';
import { deepCopy } from './copy.js';
import type { MemoryJob } from './memory-job.js';
import type { MemorySession } from './memory-session.js';
import { expiredBeforeMs, sourceOf } from './retention.js';

/** The maximum total length of the payloads and results in one page. A page always has at least one job. */
const MAX_PAGE_LENGTH = 8_000_000;

export class MemoryArchive implements ArchiveStore {
  /** The ids of the span that is being read, and where its next page starts. This saves a scan of all jobs for each page. */
  #reading: { readonly key: string; readonly ids: readonly string[]; readonly next: number } | undefined;

  constructor(private readonly session: MemorySession) {}

  state(): Promise<ArchiveState | undefined> {
    return this.session.run(() => this.session.data.archive?.state);
  }

  turnOn(): Promise<void> {
    return this.session.run((now) => {
      this.session.data.archive ??= { state: { progress: NOTHING_ARCHIVED, savedAt: now } };
    });
  }

  turnOff(): Promise<void> {
    return this.session.run(() => (this.session.data.archive = undefined));
  }

  takeOver(runId: string): Promise<ArchiveProgress | undefined> {
    return this.session.run(() => {
      const { archive } = this.session.data;
      if (archive) archive.runId = runId;
      return archive?.state.progress;
    });
  }

  save(runId: string, progress: ArchiveProgress): Promise<boolean> {
    return this.session.run((now) => {
      const { archive } = this.session.data;
      if (archive?.runId !== runId) return false;
      archive.state = { progress: deepCopy(progress), savedAt: now };
      return true;
    });
  }

  nextSpan(
    source: ArchiveSource,
    fromMs: number,
    request: RetentionRequest,
  ): Promise<ArchiveSpan | undefined> {
    return this.session.run((now) => {
      const untilMs = expiredBeforeMs(this.session.data, request, now)[source];
      return untilMs > fromMs ? { fromMs, untilMs } : undefined;
    });
  }

  page(source: ArchiveSource, span: ArchiveSpan, limit: number, cursor = ''): Promise<ArchivePage> {
    const { jobs } = this.session.data;
    const keyOf = (after: string): string => `${source} ${span.fromMs} ${span.untilMs} ${after}`;
    const isInSpan = (job: MemoryJob): boolean => {
      const endedMs = job.state.endedAt?.getTime() ?? NaN;
      return sourceOf(job) === source && endedMs >= span.fromMs && endedMs < span.untilMs;
    };
    const listIds = (): string[] =>
      [...jobs.all].flatMap((job) => (job.id > cursor && isInSpan(job) ? job.id : [])).sort();
    return this.session.run((now) => {
      const known = this.#reading?.key === keyOf(cursor) ? this.#reading : undefined;
      const ids = known?.ids ?? listIds();
      const page: MemoryJob[] = [];
      let next = known?.next ?? 0;
      for (let length = 0; next < ids.length && page.length < limit && length < MAX_PAGE_LENGTH; next += 1) {
        const job = jobs.get(ids[next] ?? '');
        if (!job || !isInSpan(job)) continue;
        page.push(job);
        length += job.job.payload.length + (job.state.result?.length ?? 0);
      }
      const last = next < ids.length ? ids[next - 1] : undefined;
      this.#reading = last === undefined ? undefined : { key: keyOf(last), ids, next };
      return { jobs: page.map((job) => job.view(now)), cursor: last };
    });
  }
}
