/** Implements `StreamStore` for the memory store. `JobTable` holds the entries, and deletes them with their job. */
import { withMoreExtras } from '../../jobs/values/job-extras.js';
import type { ReadEntry, StreamStore } from '../../store/streams/stream-store.js';
import type { MemorySession } from './memory-session.js';

export function memoryStreams(session: MemorySession): StreamStore {
  const { jobs } = session.data;
  return {
    append: (appends) =>
      session.run(() => {
        const lost = appends.filter(({ entry, marksJob, ...claim }) => {
          const job = jobs.held(claim)?.job;
          if (!job) return true;
          if (marksJob) Object.assign(job, { metadata: withMoreExtras(job.metadata, { hasStream: true }) });
          const entries = jobs.emitted.getOrInsert(job.id, []);
          if (entry.no === entries.length + 1) entries.push({ ...entry });
          return entries[entry.no - 1]?.writer !== entry.writer;
        });
        return { lost: lost.map(({ id }) => id), skipped: [] };
      }),
    outlines: (jobIds) =>
      session.run(() =>
        jobIds.map((id) => {
          const entries = jobs.emitted.get(id) ?? [];
          return { changes: entries.flatMap(({ changes }) => changes ?? []), lastNo: entries.length };
        }),
      ),
    read: (ranges, maxBytes) =>
      session.run(() => {
        const entries: ReadEntry[] = [];
        let bytes = 0;
        for (const { jobId, from, count } of ranges) {
          for (const entry of jobs.emitted.get(jobId)?.slice(from - 1, from - 1 + count) ?? []) {
            if (bytes > maxBytes) return { entries, isCut: true };
            entries.push({ jobId, ...entry });
            bytes += entry.values.length;
          }
        }
        return { entries, isCut: false };
      }),
    deleteDropped: (jobIds) =>
      session.run(() => {
        for (const id of jobIds) if (!jobs.get(id)) jobs.emitted.delete(id);
      }),
  };
}
