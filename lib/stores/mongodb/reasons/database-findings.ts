/**
 * Finds problems of the collections and of the MongoDB server, for `diagnose`. A check that the server does not
 * allow is left out: the count of connections for the role `read`, and long transactions on the free tier of Atlas.
 */
import type { Document, IndexDescription } from 'mongodb';
import { escapeControls } from '../../../errors/wording.js';
import { clockSkew, type FindingDraft, skewMsOf } from '../../../store/findings/finding.js';
import { command } from '../../../store/findings/fixes.js';
import { quoted, roundedDuration } from '../../../store/findings/words.js';
import { at } from '../../../support/input/shapes.js';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import { unlessForbidden } from '../commands.js';
import type { Database } from '../database.js';
import type { MongoMigrations } from '../migrations.js';

const CONNECTIONS_LOW_RATIO = 0.9;
/** By default, the server aborts a transaction after twice this time. */
const LONG_TRANSACTION_MS = 30_000;
/** An idle primary can go 20 seconds without a write, so a shorter distance between two writes means nothing. */
const MAX_MAJORITY_LAG_MS = 30_000;

export async function checkSchema(database: Database, migrations: MongoMigrations): Promise<FindingDraft[]> {
  const { schema } = database.context;
  const [found, needed] = [await migrations.compatibleVersion(), migrations.all.length];
  // A later migration may have replaced an index.
  if (found > needed) return [];
  if (found === needed)
    return (await migrations.missingIndexes()).map(({ collection, index }) =>
      indexMissing(collection, index),
    );
  const state =
    found === 0
      ? "has none of Ratchet's collections"
      : `is at migration ${found}, but needs migration ${needed}`;
  return [
    {
      code: found === 0 ? 'schema_missing' : 'schema_behind',
      severity: 'critical',
      sentence: `Schema ${quoted(schema)} of database ${quoted(database.db.databaseName)} ${state}. Nodes and jobs were not checked.`,
      fix: `Run ${command('migrate', ...(schema === 'ratchet' ? [] : [`--schema=${schema}`]))}.`,
      data: { schema, found, needed },
    },
  ];
}

function indexMissing(collection: string, { key, ...options }: IndexDescription): FindingDraft {
  const effect = options.unique
    ? 'jobs can break a unique key or a limit'
    : "Ratchet's queries can fail or be slow";
  const create = `db.getCollection(${JSON.stringify(collection)}).createIndex(${JSON.stringify(key)}, ${JSON.stringify(options)})`;
  return {
    code: 'index_missing',
    severity: 'critical',
    sentence: `Collection ${quoted(collection)} lacks the index ${quoted(options.name ?? '')}, so ${effect}. Nodes and jobs were not checked.`,
    fix: `Run \`${escapeControls(create)}\` in mongosh.`,
    data: { collection, index: options.name },
  };
}

export async function checkServer(database: Database): Promise<FindingDraft[]> {
  const { clock } = database.context;
  const requestedAt = clock.now();
  const hello = await database.readClock();
  const skewMs = skewMsOf(requestedAt, hello['localTime'] as Date, clock.now());
  const status = await unlessForbidden(database.db.command({ serverStatus: 1, metrics: 0, wiredTiger: 0 }));
  const isLong = { 'transaction.timeOpenMicros': { $gte: LONG_TRANSACTION_MS * 1_000 } };
  const finding = unlessForbidden(database.abandoned.find(isLong));
  // A router asks all shards, and the outage of another shard does not make this database unreachable.
  const transactions = await (hello['msg'] === 'isdbgrid' ? finding.catch(() => undefined) : finding);
  return [
    ...replicationFindings(hello),
    ...connectionFindings(status),
    ...clockSkew('This process', skewMs),
    ...(transactions ?? []).map(longTransaction),
  ];
}

function* replicationFindings(hello: Document): Iterable<FindingDraft> {
  // The router of a sharded cluster does not report these times, and the difference is then not a number.
  const lagMs =
    Number(at(hello, 'lastWrite', 'lastWriteDate')) - Number(at(hello, 'lastWrite', 'majorityWriteDate'));
  if (!(lagMs > MAX_MAJORITY_LAG_MS)) return;
  yield {
    code: 'replication_stalled',
    severity: 'critical',
    sentence: `A majority of the replica set is ${roundedDuration(lagMs)} behind the primary. Every enqueue, claim and outcome waits for that majority.`,
    fix:
      'Run `rs.status()` in mongosh, and bring back the members that are down or behind.' +
      (hello['arbiters']
        ? ' An arbiter stores no writes, so replace the arbiter with a member that has data.'
        : ''),
    data: { lagMs },
  };
}

function* connectionFindings(status: Document | undefined): Iterable<FindingDraft> {
  const used = Number(at(status, 'connections', 'current'));
  const max = used + Number(at(status, 'connections', 'available'));
  if (!(used >= max * CONNECTIONS_LOW_RATIO)) return;
  yield {
    code: 'connections_low',
    severity: 'warning',
    sentence: `${used} of the server's ${max} connections are in use, so new nodes may fail to start.`,
    fix: 'Lower `maxPoolSize` in the clients of your apps, or raise `net.maxIncomingConnections`.',
    data: { of: 'server', used, max },
  };
}

function longTransaction(operation: Document): FindingDraft {
  const ageMs = Math.round(Number(at(operation, 'transaction', 'timeOpenMicros')) / 1_000);
  const session = String(at(operation, 'lsid', 'id'));
  const application = redactSecrets((operation['appName'] as string | undefined) ?? '');
  return {
    code: 'long_transaction',
    severity: 'warning',
    sentence:
      `A transaction of session ${session} (${quoted(application)}) has been open for ${roundedDuration(ageMs)}. ` +
      'Jobs, keys and schedules that this transaction has written are locked until it ends.',
    fix: `Commit or abort that transaction, or end it with \`db.adminCommand({ killSessions: [{ id: UUID("${session}") }] })\`.`,
    data: { kind: 'session', session, application, ageMs },
  };
}
