/** A database never runs a migration again, so an edit of a released migration would give old and new databases different schemas. */
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { FAILURE_SUFFIX } from '../../lib/jobs/definition/define-job.js';
import { ENCRYPTION_FEATURE } from '../../lib/jobs/rules/features.js';
import { EXTRAS_KEY } from '../../lib/jobs/values/job-extras.js';
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from '../../lib/jobs/rules/job-rules.js';
import { MAX_BOOSTS, rankOf } from '../../lib/jobs/definition/priority.js';
import { RECURRENCE_KEYS, RECURRING_SUFFIX } from '../../lib/jobs/definition/recurrence.js';
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, STEPS_MARK } from '../../lib/jobs/definition/steps.js';
import { FAIR_ROUND_EVERY, LOOP_EXECUTIONS, orderLaneOf } from '../../lib/jobs/rules/permits.js';
import { MAX_TENANT_LENGTH, SCOPE_PREFIX, scopedKey } from '../../lib/jobs/rules/tenants.js';
import { KEEP_BREAKER_MS, TRIAL_REPORT_MS } from '../../lib/store/rules/breaker.js';
import { OPERATOR } from '../../lib/store/steps/step-store.js';
import { FIRST_COLLECTIONS } from '../../lib/stores/mongodb/0001-collections.js';
import { MIGRATIONS as MONGODB_MIGRATIONS } from '../../lib/stores/mongodb/migrations.js';
import { batchOf, discardedKey } from '../../lib/stores/postgres/sql/derived-ids.js';
import {
  GENERATION_GAP,
  nextClaimSeq,
  UNCHECKED_GENERATION,
} from '../../lib/stores/postgres/sql/generation.js';
import { STATUS } from '../../lib/stores/postgres/sql/job-codes.js';
import { blocksKeyQueue, positionOf, isInKeyQueue } from '../../lib/stores/postgres/sql/permit-sql.js';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { hasMark, withoutMark } from '../../lib/stores/postgres/sql/version-marks.js';
import { generateFiles } from '../../tools/write-migration.mjs';
import { SOURCES } from '../support/schema/postgres-schema.js';

const LIB = join(import.meta.dirname, '../../lib');

/** The version, the name, `oldestNode` and the hash of the SQL. Add to this list with each release. */
const RELEASED = [
  // Up to 0.1.0
  [1, 'one-node', 1, 'a5e24bd3f97ea85f'],
  [2, 'job-control', 1, '4869cee734749e3a'],
  [3, 'many-nodes', 3, '674fbfcab5a50d8e'],
  [4, 'keys-of-ended-jobs', 3, '636d01668d1ca629'],
  [5, 'recurring-schedules', 3, '34df8b23be06b9c2'],
  [6, 'buckets', 3, '74a00d1d330ccec9'],
  [7, 'identities', 3, '8f2d1e70aa216e24'],
  [8, 'held-occurrences', 3, 'f50c4e015876d1bc'],
  [9, 'operations', 3, '886393338ee8e595'],
  [10, 'limits', 3, 'b7706def8a7bc399'],
  [11, 'steps', 3, 'ad99f74bfd5eccc9'],
  // 0.2.0
  [12, 'replay', 3, '084f91cc0cd28c02'],
  [13, 'woken jobs', 3, '2611cca9fc46fb37'],
  [14, 'permits', 3, '3b93bbf473cec25b'],
  [15, 'generations', 3, '9d5ad53290b14462'],
  [16, 'insert job', 3, 'd85a3bacb16ae95a'],
  [17, 'sql enqueue', 3, '661d28a2a716db71'],
  [18, 'job options', 3, 'bdde7c49275d8d8b'],
  [19, 'data keys and archive', 3, 'fb4911904c653d9b'],
  // 0.3.0
  [20, 'refinements', 3, '3a7d0990d6e7ac8c'],
  // 0.4.0
  [21, 'single rules', 11, 'f93695e692106561'],
];

/** The version, the name, `compatibleFrom` and the hash of the collections and indexes. Add to this list with each release. */
const RELEASED_ON_MONGODB = [
  // 0.2.0
  [1, 'collections', 1, '46c9a3ac6883cb7b'],
  // 0.3.0
  [2, 'tenants', 1, '053c90d567868fa6'],
];

const hashOf = (text: string): string => createHash('sha256').update(text).digest('hex').slice(0, 16);

it('every released migration of PostgreSQL is the same as in its release', () => {
  const found = MIGRATIONS.map(({ version, name, oldestNode, sql }) => [
    version,
    name,
    oldestNode,
    hashOf(sql),
  ]);
  expect(found.slice(0, RELEASED.length)).toEqual(RELEASED);
});

it('every released migration of MongoDB is the same as in its release', () => {
  const found = MONGODB_MIGRATIONS.map(({ version, name, compatibleFrom, creates }) => {
    const plans = Object.entries(creates).sort(([one], [other]) => (one < other ? -1 : 1));
    return [version, name, compatibleFrom, hashOf(JSON.stringify(plans))];
  });
  expect(found.slice(0, RELEASED_ON_MONGODB.length)).toEqual(RELEASED_ON_MONGODB);
});

describe('the files of migrations', () => {
  const isFrozen = (path: string): boolean =>
    /^stores\/(\w+\/\d{4}-[\w-]+|postgres\/migrations\/generated\/\w+)\.[jt]s$/.test(path);
  const files = readdirSync(LIB, { recursive: true, encoding: 'utf8' }).filter((file) =>
    file.endsWith('.ts'),
  );

  /** Returns the modules from which the file takes values. The paths of the library's own modules start at `lib/`. */
  function importsOf(file: string): string[] {
    const text = readFileSync(join(LIB, file), 'utf8');
    const statements = /^(?:import|export) (?!type )(?:[\w\s{},*]+ from )?'([^']+)';$/gm;
    return [...text.matchAll(statements)].map(([, from = '']) =>
      from.startsWith('.') ? relative(LIB, join(LIB, file, '..', from)) : from,
    );
  }

  it('import values only from each other, so that no edit elsewhere can change a migration', () => {
    const migrations = files.filter(isFrozen);
    expect(migrations).toContain('stores/mongodb/0001-collections.ts');
    // A part whose name or folder `isFrozen` does not know would escape all of these rules.
    expect(files.filter((file) => /\d{4}/.test(file) && !isFrozen(file))).toEqual([]);
    expect(importsOf('stores/postgres/migrations/generated/index.ts')).toContain(
      'stores/postgres/migrations/generated/0014.js',
    );
    const liveImports = migrations.flatMap((file) =>
      importsOf(file).flatMap((from) => (isFrozen(from) ? [] : `${file} imports ${from}`)),
    );
    expect(liveImports).toEqual([]);
  });

  it('reach the rest of the library only through the files that list them', () => {
    const importers = files.filter((file) => !isFrozen(file) && importsOf(file).some(isFrozen));
    expect(importers.sort()).toEqual([
      'stores/mongodb/collections.ts',
      'stores/mongodb/migrations.ts',
      'stores/postgres/migrations/index.ts',
    ]);
  });

  it('of PostgreSQL are up to date with next.sql and the source files (if not, run "npm run schema")', () => {
    const generated = generateFiles();
    expect(generated.size).toBe(2);
    for (const [path, text] of generated)
      expect(readFileSync(path, 'utf8').replaceAll('\r\n', '\n')).toBe(text);
  });
});

describe('each source file of PostgreSQL', () => {
  it('has a name of its own', () => {
    const files = readdirSync(join(LIB, 'stores/postgres/schema'), { recursive: true, encoding: 'utf8' });
    expect(files.filter((file) => file.endsWith('.sql'))).toHaveLength(SOURCES.size);
  });

  it('starts with a comment, and defines only what it is named after', () => {
    const wrong = [...SOURCES].filter(([name, sql]) => {
      const heads = [
        ...sql.matchAll(
          /^create (?:or replace (?:function|view)|type) "ratchet"\.(\w+)|^(?:create|drop|alter) /gm,
        ),
      ];
      return !sql.startsWith('-- ') || heads.length === 0 || heads.some(([, defined]) => defined !== name);
    });
    expect(wrong.map(([name]) => name)).toEqual([]);
  });
});

/** Databases hold these values, so the engine's constants must never change. */
it('the values that the releases have stored are those of the engine', () => {
  expect({
    STATUS,
    NORMAL_PRIORITY: rankOf('normal'),
    STEPS_MARK,
    HASHED_KEYS_MARK,
    MAX_STEPS_VERSION,
    GENERATION_GAP,
    UNCHECKED_GENERATION,
    FEATURE_LIMIT,
    DEBOUNCE_SUFFIX,
    FAILURE_SUFFIX,
    EXTRAS_KEY,
    SCHEDULE_KEY: RECURRENCE_KEYS.schedule,
    ENCRYPTION_FEATURE,
    batch: batchOf('id'),
    discarded: discardedKey('id'),
  }).toEqual({
    STATUS: { pending: 0, running: 1, paused: 2, waiting: 3 },
    NORMAL_PRIORITY: 2,
    STEPS_MARK: 2_100_000_000,
    HASHED_KEYS_MARK: 2_050_000_000,
    MAX_STEPS_VERSION: 47_483_647,
    GENERATION_GAP: 1_000_000,
    UNCHECKED_GENERATION: 'RTG01',
    FEATURE_LIMIT: '#feature',
    DEBOUNCE_SUFFIX: '#debounce',
    FAILURE_SUFFIX: '#failed',
    EXTRAS_KEY: 'ratchet:extras',
    SCHEDULE_KEY: 'ratchet:schedule',
    ENCRYPTION_FEATURE: 'encryption',
    batch: "(left(id::text, 28) || '00000000')::uuid",
    discarded: 'uuid_hash_extended(id, 0)',
  });
});

/** If one of these tests fails, the engine and the database disagree. Change a rule in both places. */
describe('the engine agrees with the schemas', () => {
  describe('on what the SQL functions have written out:', () => {
    const oneLine = (text: string): string => text.replaceAll(/\s+/g, ' ');
    const sql = oneLine([...SOURCES.values()].join('\n'));
    const escaped = (text: string): string =>
      `E'${text.replaceAll('\u001f', '\\x1f').replaceAll('\t', '\\t')}'`;
    const [beforeTenant = '', afterTenant = ''] = scopedKey('?').split('?');

    it.each(
      Object.entries({
        'the start of a scoped key': `starts_with(key, ${escaped(SCOPE_PREFIX)})`,
        'the form of a scoped key': `${escaped(beforeTenant)} || tenant || ${escaped(afterTenant)} || key`,
        'the longest tenant': `'tenant', given, ${MAX_TENANT_LENGTH})`,
        "the place of a job's tenant": `'{${EXTRAS_KEY},tenant}'`,
        "the metadata of a schedule's job": `'{${Object.values(RECURRENCE_KEYS).join()}}'`,
        "the name of a schedule's job": `'%${RECURRING_SUFFIX}'`,
        'the limit of a debounced job': `like '%${DEBOUNCE_SUFFIX}'`,
        'the wakeup for an orderKey': `'${orderLaneOf('')}' || left(new_job.name, ${orderLaneOf('?'.repeat(200)).split('?').length - 1})`,
        'the mark of a job with steps': `job_version % ${STEPS_MARK} `,
        'the versions with hashed keys': `between ${HASHED_KEYS_MARK + 1} and ${HASHED_KEYS_MARK + MAX_STEPS_VERSION} `,
        'the gap between generations': `a.claim_base + ${GENERATION_GAP - 1} `,
        'the executions after which a job counts as a loop': `l.resumed_after >= ${LOOP_EXECUTIONS} `,
        "the time for a trial's report": `b.trial_ended_at > a.clock - interval '${TRIAL_REPORT_MS} milliseconds'`,
        'the most boosts of a priority': `a.boost_ms), ${MAX_BOOSTS})`,
        'the share of fair rounds': `random() * ${FAIR_ROUND_EVERY} < 1`,
        'how long a breaker is kept': `report.hold_ms) + ${KEEP_BREAKER_MS})`,
        'the next claim number': nextClaimSeq('j.claim_seq', 'a.claim_base').replaceAll(
          'claim_base::bigint',
          'claim_base',
        ),
        'the version without its mark': withoutMark('"ratchet"', 'j'),
        'whether a job has a mark': hasMark('ratchet', 'old').replace('ratchet.', ''),
        'the position in a key queue': positionOf('j').slice(1, -1),
        'the jobs of a key queue': isInKeyQueue('j'),
        'the failed jobs that block a key queue': blocksKeyQueue('d'),
      }),
    )('%s', (_, text) => {
      expect({ text, isFound: sql.includes(oneLine(text)) }).toEqual({ text, isFound: true });
    });
  });

  it("on the sender of an operator's signal, which the index signal_tenant leaves out", () => {
    expect(MIGRATIONS[19]!.sql).toContain(`ascii(tenant) <> ${OPERATOR.charCodeAt(0)}`);
  });

  it("on the limit by which MongoDB's index finds reserved jobs", () => {
    const index = FIRST_COLLECTIONS.job.indexes?.find(({ name }) => name === 'reserved');
    expect(index?.partialFilterExpression).toEqual({ 'limits.turns.limit': FEATURE_LIMIT });
  });
});
