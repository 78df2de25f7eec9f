/**
 * Wraps a store, so that the engine sees plain values and the store sees envelopes. `nest/encryption-providers.ts`
 * calls this. The wrappers here cover what clients read and write, and those in worker-store.ts cover running jobs.
 * store-treatments.ts says which method belongs where.
 *
 * A process that has neither the option `encryption` nor a worker gets the wrappers for reading too, so that it never
 * shows an envelope.
 */
import type { ArchiveStore } from '../store/upkeep/archive-store.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { LimitStore } from '../store/limits/limit-store.js';
import type { ReasonStore } from '../store/operations/reason-store.js';
import type { DeadLetterMessage, StatisticsStore } from '../store/operations/statistics-store.js';
import { countMessages } from '../store/rules/error-groups.js';
import { mapInSlices } from '../support/timing/slices.js';
import type { StepStore } from '../store/steps/step-store.js';
import type { StoreConnection } from '../store/store.js';
import type { StreamStore } from '../store/streams/stream-store.js';
import { withMembers } from '../support/with-members.js';
import type { Cipher, EncryptedStoreParts } from './cipher.js';
import { ENVELOPE_OVERHEAD } from './data-key.js';
import { encryptedSchedules } from './encrypted-schedules.js';
import { sendWithOwners } from './key-owners.js';
import {
  readEnded,
  readExecution,
  readFacts,
  readJobView,
  readLiveJob,
  readPayload,
  readRecord,
  readStepInfo,
  storedJob,
  withFault,
} from './records.js';
import { PLAIN_WRITER, RESERVED, type ValueWriter } from './values.js';
import { forWorker } from './worker-store.js';
import { type StoreWrappers, wrapStore } from './wrap-store.js';

type Readers = StoreWrappers<'client reads'>;

export function encryptedStore(store: StoreConnection, parts: EncryptedStoreParts): StoreConnection {
  const schedules = encryptedSchedules(store.schedules, parts);
  const readable = forReading(withMembers(store, { schedules }), parts.cipher);
  if (parts.optionCheck) return parts.optionCheck.guardStore(readable);
  const writable = parts.guardsWrites ? forWriting(readable, parts.cipher) : readable;
  return parts.cipher.keys.isConfigured ? forWorker(writable, parts) : writable;
}

function forReading(store: StoreConnection, cipher: Cipher): StoreConnection {
  const { jobs, steps, streams, reasons, archive, statistics, limits } = store;
  return wrapStore<'client reads'>(store, {
    jobs: readableJobs(jobs, cipher),
    steps: readableSteps(steps, cipher),
    streams: readableStreams(streams, cipher),
    reasons: readableReasons(reasons, cipher),
    archive: readableArchive(archive, cipher),
    statistics: readableStatistics(statistics, cipher),
    limits: readableLimits(limits, cipher),
  });
}

function readableJobs(jobs: JobRecords, cipher: Cipher): Readers['jobs'] {
  const holdersWithin = jobs.holdersWithin?.bind(jobs);
  return {
    async get(id) {
      const job = await jobs.get(id);
      return job && cipher.read((reader) => readJobView(reader, job));
    },
    async find(query, page) {
      const found = await jobs.find(query, page);
      return cipher.read((reader) => ({ ...found, jobs: found.jobs.map((job) => readJobView(reader, job)) }));
    },
    holdersWithin:
      holdersWithin &&
      (async (...request) => {
        const holders = await holdersWithin(...request);
        // Only a job without a stored tenant needs its context.
        return cipher.read((reader) =>
          holders.map((job) => (job.tenant ? job : { ...job, metadata: reader.metadata(job.metadata) })),
        );
      }),
    async executions(...request) {
      const executions = await jobs.executions(...request);
      return cipher.read((reader) => executions.map((execution) => readExecution(reader, execution)));
    },
    async ended(...request) {
      const answer = await jobs.ended(...request);
      return cipher.read((reader) => readEnded(reader, answer));
    },
    async watched(...request) {
      const answer = await jobs.watched(...request);
      return cipher.read((reader) => ({
        ...readEnded(reader, answer),
        live: answer.live.map((job) => readLiveJob(reader, job)),
      }));
    },
    async logs(id) {
      const lines = await jobs.logs(id);
      return cipher.read((reader) =>
        lines.map((line) => withFault(reader, { ...line, message: reader.text('log line', line.message) })),
      );
    },
  };
}

function readableLimits(limits: LimitStore, cipher: Cipher): Readers['limits'] {
  return {
    async queueFronts(queues, tenant) {
      const entries = await limits.queueFronts(queues, tenant);
      if (tenant === undefined) return entries;
      return cipher.read((reader) =>
        entries.map((entry) => withFault(reader, { ...entry, metadata: reader.metadata(entry.metadata) })),
      );
    },
  };
}

function readableArchive(archive: ArchiveStore, cipher: Cipher): Readers['archive'] {
  return {
    async page(...request) {
      const page = await archive.page(...request);
      return cipher.read((reader) => ({ ...page, jobs: page.jobs.map((job) => readJobView(reader, job)) }));
    },
  };
}

function readableSteps(steps: StepStore, cipher: Cipher): Readers['steps'] {
  return {
    async steps(...request) {
      const listed = await steps.steps(...request);
      return cipher.read((reader) => listed.map((step) => readStepInfo(reader, step)));
    },
    async forkSource(id) {
      const source = await steps.forkSource(id);
      if (!source) return undefined;
      const [records, fault] = await cipher.read(
        (reader) => [source.records.map((record) => readRecord(reader, record)), reader.takeFault()] as const,
      );
      if (fault) throw fault;
      return { ...source, records };
    },
    async checkInboxes(which) {
      const checked = await steps.checkInboxes(which);
      if (checked.unheld.length === 0) return checked;
      return cipher.read((reader) => ({
        ...checked,
        unheld: checked.unheld.map((one) =>
          withFault(reader, { ...one, start: reader.jsonText('signal', one.start) }),
        ),
      }));
    },
  };
}

function readableStreams(streams: StreamStore, cipher: Cipher): Readers['streams'] {
  return {
    async read(...request) {
      const page = await streams.read(...request);
      return cipher.read((reader) => ({
        ...page,
        entries: page.entries.map((entry) =>
          withFault(reader, { ...entry, values: reader.text('stream values', entry.values) }),
        ),
      }));
    },
  };
}

function readableReasons(reasons: ReasonStore, cipher: Cipher): Readers['reasons'] {
  return {
    async job(id) {
      const facts = await reasons.job(id);
      return facts && cipher.read((reader) => readFacts(reader, facts));
    },
  };
}

function readableStatistics(statistics: StatisticsStore, cipher: Cipher): Readers['statistics'] {
  return {
    async deadLetter(tenant) {
      const summary = await statistics.deadLetter(tenant);
      // Each job has its own encrypted message, so there can be thousands.
      const stored = summary.groups.flatMap((group) => [group, ...group.messages]);
      const decrypting = await mapInSlices(
        stored,
        async ({ error }) => [error, await cipher.read((reader) => reader.headline(error))] as const,
      );
      const plain = new Map(await Promise.all(decrypting));
      const decrypted = <T extends DeadLetterMessage>(one: T): T => ({ ...one, error: plain.get(one.error) });
      const groups = summary.groups.map((group) => ({
        ...decrypted(group),
        messages: countMessages(group.messages.map(decrypted)),
      }));
      return { ...summary, groups };
    },
    async search(query, page) {
      const found = await statistics.search(query, page);
      return cipher.read((reader) => ({
        ...found,
        jobs: found.jobs.map((job) => ({ ...job, error: reader.headline(job.error) })),
      }));
    },
    async payloads(ids, maxBytes) {
      const maxStoredBytes = cipher.keys.isConfigured
        ? Math.ceil((maxBytes * 4) / 3) + ENVELOPE_OVERHEAD
        : maxBytes;
      const listed = await statistics.payloads(ids, maxStoredBytes);
      if (!JSON.stringify(listed).includes(RESERVED)) return listed;
      // A payload can be decrypted only together with its job's name.
      const { jobs } = await statistics.search({ ids }, { limit: ids.length });
      const names = new Map(jobs.map(({ id, name }) => [id, name]));
      return cipher.read((reader) =>
        listed.map((job) =>
          job.isTooLarge
            ? job
            : { ...job, payload: readPayload(reader, names.get(job.id) ?? '', job.payload) },
        ),
      );
    },
  };
}

function forWriting(store: StoreConnection, cipher: Cipher): StoreConnection {
  const { jobs, steps, transactions } = store;
  return wrapStore<'client writes'>(store, {
    jobs: {
      insert(given, transaction) {
        const send = (writer: ValueWriter) => {
          const stored = given.map((job) => storedJob(writer, job));
          return sendWithOwners(cipher, stored, (all) => jobs.insert(all, transaction));
        };
        // Jobs that opt out do not wait for a slow KMS.
        return given.every(({ isPlain, fork }) => isPlain && !fork)
          ? send(PLAIN_WRITER)
          : cipher.write(send, transaction);
      },
      restore: (given) =>
        cipher.write((writer) =>
          sendWithOwners(
            cipher,
            given.map((job) => ({ ...job, ...storedJob(writer, job) })),
            (all) => jobs.restore(all),
          ),
        ),
    },
    steps: {
      signal: (signal, transaction) =>
        cipher.write(
          (writer) =>
            steps.signal({ ...signal, payload: writer.json('signal', signal.payload) }, transaction),
          transaction,
        ),
      post: (signal, transaction) =>
        cipher.write((writer) => {
          const [payload, start] = [
            writer.json('signal', signal.payload),
            writer.json('signal', signal.start),
          ];
          return steps.post({ ...signal, payload, start }, transaction);
        }, transaction),
    },
    transactions: transactions && {
      join(handle, job) {
        // Joining cannot wait for a key. Without the job, the engine inserts it afterwards, through `insert`.
        const writer = job && cipher.writerNow();
        return transactions.join(handle, writer && storedJob(writer, job));
      },
    },
  });
}
