/** A database never runs a migration again, so an edit of a released migration would give old and new databases different schemas. */
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { FAILURE_SUFFIX } from '../../lib/jobs/define-job.js';
import { ARCHIVE_FEATURE, ENCRYPTION_FEATURE, FEATURES } from '../../lib/jobs/features.js';
import { EXTRAS_KEY } from '../../lib/jobs/job-extras.js';
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from '../../lib/jobs/job-rules.js';
import { MAX_BOOSTS, rankOf } from '../../lib/jobs/priority.js';
import { RECURRENCE_KEYS, RECURRING_SUFFIX } from '../../lib/jobs/recurrence.js';
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, STEPS_MARK } from '../../lib/jobs/steps.js';
import { FAIR_ROUND_EVERY, LOOP_EXECUTIONS, orderLaneOf } from '../../lib/jobs/permits.js';
import { MAX_TENANT_LENGTH, SCOPE_PREFIX, scopedKey } from '../../lib/jobs/tenants.js';
import { KEEP_BREAKER_MS, TRIAL_REPORT_MS } from '../../lib/store/rules/breaker.js';
import { OPERATOR } from '../../lib/store/steps/step-store.js';
import { FIRST_COLLECTIONS } from '../../lib/stores/mongodb/0001-collections.js';
import { MIGRATIONS as MONGODB_MIGRATIONS } from '../../lib/stores/mongodb/migrations.js';
import {
  GENERATION_GAP,
  nextClaimSeq,
  UNCHECKED_GENERATION,
} from '../../lib/stores/postgres/failover/generation.js';
import { STATUS } from '../../lib/stores/postgres/job-codes.js';
import * as frozen from '../../lib/stores/postgres/migrations/frozen.js';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { hasMark, isInHashedRange, withoutMark } from '../../lib/stores/postgres/version-marks.js';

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
    /^stores\/(\w+\/(migrations\/)?\d{4}-[\w-]+|postgres\/migrations\/(frozen|migration))\.[jt]s$/.test(path);
  /** Returns the number of the migration that a file belongs to, or 0. */
  const numberOf = (path: string): number => Number(/\/(\d{4})-[\w-]+\.[jt]s$/.exec(path)?.[1] ?? 0);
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
    expect(importsOf('stores/postgres/migrations/0014-admission.ts')).toEqual(
      expect.arrayContaining(
        ['0014-candidates', 'frozen'].map((name) => `stores/postgres/migrations/${name}.js`),
      ),
    );
    const liveImports = migrations.flatMap((file) =>
      importsOf(file).flatMap((from) => (isFrozen(from) ? [] : `${file} imports ${from}`)),
    );
    expect(liveImports).toEqual([]);
  });

  it('are the only files that import the frozen copies', () => {
    const importers = files.filter((file) =>
      importsOf(file).includes('stores/postgres/migrations/frozen.js'),
    );
    expect(importers.filter((file) => !isFrozen(file))).toEqual([]);
  });

  it('reach the rest of the library only through the files that name the current versions', () => {
    const importers = files.filter((file) => !isFrozen(file) && importsOf(file).some(numberOf));
    expect(importers.sort()).toEqual([
      'stores/mongodb/collections.ts',
      'stores/mongodb/migrations.ts',
      'stores/postgres/migrations/fragments.ts',
      'stores/postgres/migrations/index.ts',
    ]);
  });

  describe('of PostgreSQL, from migration 20 on,', () => {
    const plainFiles = files.filter((file) => file.startsWith('stores/postgres/') && numberOf(file) >= 20);

    it('import no value except from migration.ts and their own parts, so that their files show the SQL that they run', () => {
      expect(plainFiles).toContain('stores/postgres/migrations/0020-admit.ts');
      const imports = plainFiles.flatMap((file) =>
        importsOf(file)
          .filter((from) => !from.endsWith('/migrations/migration.js') && numberOf(from) !== numberOf(file))
          .map((from) => `${file} imports ${from}`),
      );
      expect(imports).toEqual([]);
    });

    it('write no function twice, because the later part would silently undo the earlier part', () => {
      for (const { sql } of MIGRATIONS.slice(19)) {
        const heads = sql.match(/\bcreate or replace function \$schema\$\.\w+\([^)]*/gi) ?? [];
        expect(heads).toEqual([...new Set(heads)]);
      }
    });

    it('write each function whole, as plain SQL in String.raw, which keeps the backslashes', () => {
      const assembled = MIGRATIONS.slice(19).flatMap(({ version, sql }) => {
        const source = plainFiles
          .filter((file) => numberOf(file) === version)
          .map((file) => readFileSync(join(LIB, file), 'utf8'));
        return [...sql.matchAll(/\bfunction \$schema\$\.(\w+)\([^;]*?\bas (\$\w*\$)[^]*?\2/gi)]
          .filter(([text, name]) => name !== 'carry_grants' && !source.join().includes(text))
          .map(([, name]) => `${name} of migration ${version}`);
      });
      expect(assembled).toEqual([]);
    });
  });
});

/**
 * If one of these tests fails, the engine and the database disagree. A stored value must go back to what it was. For a rule, add a
 * migration that replaces the functions which contain it, and compare the constant with that migration instead.
 */
describe('the engine agrees with the released migrations', () => {
  const stored = {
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
    ARCHIVE_FEATURE,
  };
  const rules = { MAX_BOOSTS, LOOP_EXECUTIONS, FAIR_ROUND_EVERY, TRIAL_REPORT_MS, KEEP_BREAKER_MS };

  it('on every stored value, and on every number of a rule that SQL functions apply too', () => {
    const copies = Object.entries(frozen).filter(([, value]) => typeof value !== 'function');
    expect({ ...stored, ...rules }).toEqual(Object.fromEntries(copies));
  });

  it('on the SQL that numbers claims and reads version marks', () => {
    const write = (
      from: Pick<typeof frozen, 'nextClaimSeq' | 'isInHashedRange' | 'hasMark' | 'withoutMark'>,
    ) =>
      [
        from.nextClaimSeq('seq', 'base'),
        from.isInHashedRange('v'),
        from.hasMark('s', 'j'),
        from.withoutMark('s', 'j'),
      ].map((sql) => sql.replaceAll(/\s+/g, ' '));
    expect(write({ nextClaimSeq, isInHashedRange, hasMark, withoutMark })).toEqual(write(frozen));
  });

  // Migration 20 is plain SQL, so it has the values themselves and not the copies of frozen.ts.
  describe('on what migration 20 has written out:', () => {
    const { sql } = MIGRATIONS[19]!;
    const escaped = (text: string): string =>
      `E'${text.replaceAll('\u001f', '\\x1f').replaceAll('\t', '\\t')}'`;
    const [beforeTenant = '', afterTenant = ''] = scopedKey('?').split('?');

    it.each(
      Object.entries({
        'the start of a scoped key': `starts_with(key, ${escaped(SCOPE_PREFIX)})`,
        'the form of a scoped key': `${escaped(beforeTenant)} || tenant || ${escaped(afterTenant)} || key`,
        'the longest tenant': `'tenant', given, ${MAX_TENANT_LENGTH})`,
        "the place of a job's tenant": `'{${EXTRAS_KEY},tenant}'`,
        "the sender of an operator's signal": `ascii(tenant) <> ${OPERATOR.charCodeAt(0)}`,
        "the metadata of a schedule's job": `'{${Object.values(RECURRENCE_KEYS).join()}}'`,
        "the name of a schedule's job": `'%${RECURRING_SUFFIX}'`,
        "the name of a failure handler's job": `new.name || '${FAILURE_SUFFIX}'`,
        'the limit of a debounced job': `like '%${DEBOUNCE_SUFFIX}'`,
        'the wakeup for an orderKey': `'${orderLaneOf('')}' || left(new_job.name, ${orderLaneOf('?'.repeat(200)).split('?').length - 1})`,
        'the mark of a job with steps': `job_version % ${STEPS_MARK} `,
        'the versions with hashed keys': `between ${HASHED_KEYS_MARK + 1} and ${HASHED_KEYS_MARK + MAX_STEPS_VERSION} `,
        'the gap between generations': `a.claim_base + ${GENERATION_GAP - 1} `,
        'the executions after which a job counts as a loop': `l.resumed_after >= ${LOOP_EXECUTIONS} `,
        "the time for a trial's report": `b.trial_ended_at > a.clock - interval '${TRIAL_REPORT_MS} milliseconds'`,
      }),
    )('%s', (_, text) => {
      expect({ text, isFound: sql.includes(text) }).toEqual({ text, isFound: true });
    });

    it('the features for which a job is reserved', () => {
      const named = FEATURES.filter((feature) => sql.includes(escaped(`${FEATURE_LIMIT}\t${feature}`)));
      expect(named).toEqual(['context', 'tenant']);
    });
  });

  it("on the limit by which MongoDB's index finds reserved jobs", () => {
    const index = FIRST_COLLECTIONS.job.indexes?.find(({ name }) => name === 'reserved');
    expect(index?.partialFilterExpression).toEqual({ 'limits.turns.limit': FEATURE_LIMIT });
  });
});
