/**
 * Builds the plan of a heartbeat, and interprets its reply. `mongoNodes` and the heartbeat's worker thread both send that
 * plan with `send-beat.js`. A heartbeat only reads the few documents of nodes and buckets, and the heads of indexes.
 */
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { errorMessage } from '../../../errors/describe-error.js';
import type { HeartbeatThread, NoHeartbeatThread } from '../../../store/nodes/heartbeat-thread.js';
import type { BeatAnswer, BeatRequest } from '../../../store/nodes/membership.js';
import { isStale } from '../../../store/rules/nodes.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import { withUrlDefault } from '../url.js';
import { DB_OPTIONS, type Database } from '../database.js';
import type { JobDocument, NodeDocument } from '../documents.js';
import { CODE, codeOf, isDriverError, toStoreError } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { heartbeatStages, type NextDueRow, scheduleInMsOf } from '../schedules/next-due.js';
import { type BucketOwnership, needsRescue } from './bucket-documents.js';
import { type BeatPlan, type BeatReply, sendBeat } from './send-beat.js';

/** A heartbeat that takes longer than this, or than a third of the grace period, has failed. */
const MAX_BEAT_MS = 5_000;
const URL_ADVICE =
  'The heartbeat thread connects with only the option url of mongoStore. Put the credentials and TLS settings of your client ' +
  'into that URL, such as the user, the password, authSource, tls and tlsCAFile.';

/** One result of the heartbeat's aggregation. Each result has only one of the optional fields. */
interface BeatRow {
  readonly _id: string;
  readonly bucket?: BucketOwnership;
  readonly node?: Pick<NodeDocument, 'epoch' | 'heartbeatAt' | 'graceMs' | 'drainedAt'> & {
    readonly now: Date;
  };
  readonly notice?: JobDocument['notice'];
  /** Set beside `notice` if the job was discarded. */
  readonly jobId?: string;
  readonly schedule?: NextDueRow['schedule'];
}

export class Heartbeats {
  #election: string | undefined;
  #electedAtMs = -Infinity;

  constructor(private readonly database: Database) {}

  get plan(): BeatPlan {
    const { database } = this;
    const now = database.clock.expression;
    const bucket = { node: '$node', status: '$status', statusAt: '$statusAt', drainer: '$drainer' };
    const node = {
      ...{ epoch: '$epoch', heartbeatAt: '$heartbeatAt', graceMs: '$graceMs' },
      ...{ drainedAt: '$drainedAt', now },
    };
    return {
      nodes: database.nameOf('node'),
      buckets: database.nameOf('bucket'),
      noticeSources: [database.nameOf('job'), database.nameOf('key')],
      now,
      lockWaitMs: LOCK_WAIT_MS,
      pipeline: [
        // The active buckets of a node all have the same owner, so one of them is enough.
        {
          $group: {
            _id: { $cond: [{ $eq: ['$status', 'active'] }, '$node.epoch', '$_id'] },
            bucket: { $first: bucket },
          },
        },
        { $unionWith: { coll: database.nameOf('node'), pipeline: [{ $project: { node } }] } },
        { $unionWith: { coll: database.nameOf('schedule'), pipeline: heartbeatStages(database) } },
      ],
    };
  }

  /**
   * The time limit turns an outage into a failed heartbeat, which the driver would hide by waiting for a new primary.
   * After a failure, the node declares no other node dead until those nodes have had time to recover too.
   */
  async send({ node, graceMs, running, lagMs, vitals }: BeatRequest): Promise<BeatAnswer> {
    const { database } = this;
    const work = (): Promise<BeatReply> => {
      const aged = vitals && { text: vitals.text, ageMs: realTime.monotonicMs() - vitals.takenMs };
      return sendBeat(database.db, this.plan, { node, graceMs, running, lagMs, vitals: aged });
    };
    return this.decode(
      await database.request('heartbeat', work, Math.ceil(Math.min(MAX_BEAT_MS, graceMs / 3))),
    );
  }

  /** Describes the worker thread. The thread needs a URL, because it cannot use a client of the main thread. */
  thread(): HeartbeatThread | NoHeartbeatThread {
    const { link, db, context } = this.database;
    if (link.url === undefined)
      return {
        reason:
          'the thread needs a connection of its own, so pass the option url to mongoStore, beside client',
      };
    const url = withUrlDefault(link.url, 'appName', `ratchet:${context.nodeId}/heartbeat`);
    return {
      driver: 'mongodb',
      advice: link.isApps ? URL_ADVICE : undefined,
      data: { plan: this.plan, databaseName: db.databaseName, dbOptions: DB_OPTIONS },
      script: scriptPath,
      settings: () => Promise.resolve({ url }),
      decode: (reply) => this.decode(reply as BeatReply),
      fault: (error) => {
        if (!isDriverError(error)) return new StoreError('unknown', errorMessage(error), undefined);
        const fault = toStoreError(error) as StoreError;
        // The usual advice asks for a role, but the app's client has already registered this node.
        const code = codeOf(error);
        if (link.isApps && (code === CODE.unauthorized || code === CODE.authenticationFailed))
          fault.message = `${errorMessage(fault.cause).replace(/\.$/, '')}. ${URL_ADVICE}`;
        return fault;
      },
      standIn: (request) => this.send(request),
    };
  }

  decode({ node: own, graceMs, alive, election, rows: documents }: BeatReply): BeatAnswer {
    if (this.#election !== undefined && election !== this.#election)
      this.#electedAtMs = realTime.monotonicMs();
    this.#election = election;
    const rows = documents as readonly BeatRow[];
    const nodes = rows.flatMap(({ _id: id, node }) => (node ? { id, ...node } : []));
    const others = nodes.filter(({ id }) => id !== own.id);
    const epochs = new Set(nodes.map(({ epoch }) => epoch));
    const now = nodes[0]?.now ?? this.database.now;
    return {
      alive,
      nodes: nodes.length,
      lost:
        others.some((other) => isStale(other, graceMs, now)) ||
        rows.some(({ bucket }) => bucket && needsRescue(bucket, epochs, own, now)),
      notices: rows.flatMap(({ _id, jobId = _id, notice }) =>
        alive && notice ? { jobId, claimSeq: notice.claimSeq, reason: 'canceled' } : [],
      ),
      scheduleInMs: scheduleInMsOf(rows, now),
      cordoned: nodes.some(({ epoch, drainedAt }) => epoch === own.epoch && drainedAt),
    };
  }

  /**
   * True for half a grace period after a heartbeat has reached a new primary. An election can pass between two
   * heartbeats of this node, while other nodes still wait for the old primary. The new primary's clock may differ too.
   */
  isAfterElection(graceMs: number): boolean {
    return realTime.monotonicMs() - this.#electedAtMs < graceMs / 2;
  }
}

/** Bundlers would treat `new URL(…, import.meta.url)` as an import. A CommonJS bundle has no `import.meta.url` at all. */
function scriptPath(): string {
  if (import.meta.url) return join(dirname(fileURLToPath(import.meta.url)), 'mongo-beat-worker.mjs');
  const error = new Error('the file mongo-beat-worker.mjs is missing from the bundle');
  throw Object.assign(error, { code: 'MODULE_NOT_FOUND' });
}
