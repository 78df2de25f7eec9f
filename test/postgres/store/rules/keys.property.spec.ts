/**
 * Compares `insert_job` with `store/rules/keys.ts`, through every way to it: alone, in a caller's transaction, as one of several jobs, and
 * from SQL's `enqueue`. The memory store has no SQL, so it gets such a call as an ordinary insert.
 */
import { expect } from '@jest/globals';
import * as fc from 'fast-check';
import { tenantInText, withExtras } from '../../../../lib/jobs/values/job-extras.js';
import { bareKey } from '../../../../lib/jobs/rules/job-rules.js';
import { scopedKey } from '../../../../lib/jobs/rules/tenants.js';
import { type Inserted, type NewJob } from '../../../../lib/store/jobs/new-job.js';
import { type ClaimRef } from '../../../../lib/store/queue/exchange.js';
import { transactionOf } from '../../../support/store.js';
import { itAgreesWithPostgres, MINUTE_MS, openBucket, type Play, takeOne } from './both-stores.js';

const sometimes = <const T>(...values: T[]) => fc.constantFrom<T | undefined>(undefined, ...values);
const rarely = fc.nat(7).map((number) => number === 0);

const job = fc.record({
  idempotencyKey: sometimes(undefined, 'x', 'y', 'z'),
  keyCheck: sometimes('strict'),
  lastsWhileLive: fc.boolean(),
  businessKey: sometimes('a', 'b', 'c'),
  onConflict: sometimes('return', 'return', 'replace', 'replace', 'interrupt'),
  debounceKey: sometimes(undefined, 'd', 'e'),
  hasOtherName: rarely,
  isDisabled: fc.nat(15).map((number) => number === 0),
  isLarge: rarely,
});

const steps = fc.record({
  way: fc.constantFrom('alone', 'transaction', 'sql'),
  jobs: fc.array(fc.tuple(job, fc.nat(3)), { minLength: 1, maxLength: 4 }),
  /** A build has one definition for each name, so the jobs of one call agree about `perTenant`. */
  isScoped: rarely,
  /** The build is from before the option `context.tenant`, so the tenant is only in the context. */
  isOldBuild: rarely,
  tenants: fc.constantFrom([undefined], [undefined], ['acme'], ['acme', 'beta'], [undefined, 'acme']),
  afterwards: sometimes(undefined, undefined, 'claim', 'succeed', 'cancel', 'expire'),
});

type Step = typeof steps extends fc.Arbitrary<infer Value> ? Value : never;

function newJob(
  play: Play,
  { way, isScoped, isOldBuild, tenants }: Step,
  [given, no]: Step['jobs'][number],
): NewJob {
  const tenant = tenants[no % tenants.length] ?? (isScoped ? 'acme' : undefined);
  const isSql = way === 'sql';
  // If another name holds a key while the tenant holds its twin, PostgreSQL's index forbids a replacement that the rules allow.
  // So only the key c is shared between names, and no tenant replaces its job.
  const businessKey = given.businessKey && (given.hasOtherName ? 'c' : given.businessKey);
  const wanted = isSql && given.onConflict === 'interrupt' ? 'replace' : given.onConflict;
  const onConflict = businessKey === 'c' && tenant && wanted ? 'return' : wanted;
  const keyOf = (key: string) => (isScoped && tenant ? scopedKey(tenant, play.name(key)) : play.name(key));
  const debounceKey = given.businessKey || isSql ? undefined : given.debounceKey;
  const turns = [{ limit: play.name('job#debounce'), key: debounceKey ?? '', rateKey: debounceKey ?? '' }];
  const isInContext = isOldBuild && !isScoped && !isSql;
  const extras = isInContext && !debounceKey ? { context: { org: tenant } } : { tenant };
  return play.newJob({
    name: play.name(given.hasOtherName ? 'other' : 'job'),
    payload: JSON.stringify(String(no).repeat(given.isLarge ? 2_000 : 1)),
    ...(debounceKey && {
      name: play.name('job'),
      debounce: { periodMs: 600 * MINUTE_MS, maxWaitMs: undefined },
      limits: { order: 'kept', turns },
      delayMs: 600 * MINUTE_MS,
    }),
    ...(given.isDisabled && { lane: play.name('off'), priority: 0 }),
    ...(tenant && { metadata: withExtras(undefined, JSON.stringify(extras)) }),
    ...(businessKey && { businessKey: keyOf(businessKey), onConflict }),
    ...(given.idempotencyKey && {
      idempotencyKey: {
        key: keyOf(given.idempotencyKey),
        expiresInMs: 10 * MINUTE_MS,
        ...(given.lastsWhileLive && !isSql && { lastsWhileLive: true as const }),
      },
    }),
    keyCheck: given.idempotencyKey && (isSql ? 'strict' : given.keyCheck),
    ...(!isInContext && { tenantField: 'org' }),
  });
}

/** Returns what SQL's `enqueue` shows of a result. */
function asInSql(result: Inserted): string {
  if ('id' in result) return result.id;
  if (result.outcome !== 'held') return 'PRIORITY_DISABLED';
  if (result.otherName) return 'IDEMPOTENCY_KEY_HELD';
  if (!result.tenantFault) return 'BUSINESS_KEY_HELD';
  return result.tenantFault === 'missing' ? 'TENANT_REQUIRED' : 'TENANT_CONFLICT';
}

async function bySql(play: Play, step: Step, given: NewJob): Promise<string> {
  const { name, lane, payload, priority, metadata, businessKey, onConflict, idempotencyKey } = given;
  if (!play.client) return asInSql((await play.store.jobs.insert([given]))[0]!);
  const scope = (isOn: boolean) =>
    play.store.jobs.declareScopes([{ name, hasTenantKeys: isOn, needsTenant: false, tenantField: 'org' }]);
  const options = {
    lane,
    priority: priority === 0 ? 'lowest' : 'normal',
    tenant: tenantInText(metadata),
    businessKey: bareKey(businessKey),
    onConflict,
    idempotencyKey: idempotencyKey && {
      key: bareKey(idempotencyKey.key),
      expiresIn: idempotencyKey.expiresInMs,
    },
  };
  await scope(step.isScoped);
  const reply = await play.client
    .query<{ id: string }>('select ratchet.enqueue($1, $2, $3) as id', [name, payload, options])
    .then(
      ({ rows }) => rows[0]!.id,
      (error: unknown) => (error as Error).message.split(':')[0]!,
    );
  return reply;
}

async function insert(play: Play, { way }: Step, jobs: NewJob[]): Promise<readonly Inserted[]> {
  const client = way === 'transaction' ? play.client : undefined;
  await client?.query('begin');
  const results = await play.store.jobs.insert(jobs, client && transactionOf(client));
  // A rejected call must leave nothing behind, also if its transaction commits.
  await client?.query('commit');
  return results;
}

async function run(play: Play, history: Step[]): Promise<void> {
  const { store, bucket } = play;
  const running: ClaimRef[] = [];
  const created: string[] = [];
  /** SQL makes its own ids, which get the numbers of the jobs that they stand for. */
  const sqlIds = new Map<string, string>();
  const numbered = (value: unknown): string =>
    JSON.stringify(value).replaceAll(/\w{8}-[\w-]{27}/g, (id) =>
      id === bucket.lane ? '' : `#${play.numberOf(sqlIds.get(id) ?? id)}`,
    );
  let hasTraveled = false;
  await openBucket(store, play.name('off'), { disabled: { [play.name('off')]: [0] } });

  for (const given of history) {
    // SQL uses the real time.
    const step: Step = hasTraveled && given.way === 'sql' ? { ...given, way: 'alone' } : given;
    const jobs = step.jobs.map((one) => newJob(play, step, one));
    if (step.way === 'sql') {
      const reply = await bySql(play, step, jobs[0]!);
      if (reply.includes('-') && !created.includes(reply)) {
        sqlIds.set(reply, jobs[0]!.id);
        created.push(reply);
      }
      play.lines.push(numbered(reply));
    } else {
      const results = await insert(play, step, jobs);
      created.push(...results.flatMap((result) => (result.outcome === 'created' ? result.id : [])));
      // A rejected call fails with its first rejection, and needs no statuses.
      const end = results.findIndex(({ outcome }) => outcome === 'held' || outcome === 'disabled') + 1;
      const shown = results.slice(0, end || undefined).map((result) => ({
        ...result,
        ...(end > 0 && { status: undefined }),
        ...('mergedDueInMs' in result && { mergedDueInMs: Math.round(result.mergedDueInMs! / MINUTE_MS) }),
        // The rules also know the tenant of an old job from its context.
        ...('interrupted' in result && { interrupted: { ...result.interrupted, tenant: undefined } }),
        ...('nodes' in result && { nodes: result.nodes.length }),
      }));
      // A disabled priority hides the other rejections, and whether its job is new can depend on a rejected job.
      const isAmbiguous = end > 0 && jobs.length > 1 && jobs.some(({ priority }) => priority === 0);
      play.lines.push(isAmbiguous ? 'rejected' : JSON.parse(numbered(shown)));
    }

    if (step.afterwards === 'claim') {
      const handlers = [{ name: play.name('job'), version: 1 }];
      running.push(...(await store.queue.exchange(play.request({ want: 100, handlers }))).claimed);
    }
    running.sort((one, other) => created.indexOf(one.id) - created.indexOf(other.id));
    const claim = step.afterwards === 'succeed' && takeOne(running, 0);
    if (claim)
      await store.queue.exchange(
        play.request({ settle: [{ id: claim.id, claimSeq: claim.claimSeq, outcome: 'succeeded' }] }),
      );
    if (step.afterwards === 'cancel' && created.length > 0) await store.jobs.cancel(created.at(-1)!);
    if (step.afterwards === 'expire' && history.indexOf(given) > history.length / 2) {
      play.advance(6 * MINUTE_MS);
      hasTraveled = true;
    }
  }

  const { jobs } = await store.jobs.find({ lanes: [bucket.lane] }, { limit: 1_000 });
  expect(jobs.map(({ id }) => id).sort()).toEqual(created.toSorted());
  for (const id of created) {
    const { status, businessKey, payload, error } = (await store.jobs.get(id))!;
    play.lines.push(numbered([id, status, businessKey, String(payload).slice(0, 2), error]));
  }
}

itAgreesWithPostgres(
  'every way of inserting jobs gives the results of the key rules',
  fc.array(steps, { minLength: 30, maxLength: 40 }),
  run,
  async (played, linesOf) => {
    let text = '';
    for (const history of played) text += JSON.stringify(await linesOf(history));
    const rare = [
      'replaced',
      'waitsFor',
      'mergedDueInMs',
      'otherName',
      'holderName',
      'left_out',
      'disabled',
      '"running":true',
      '"succeeded"',
      'missing',
    ];
    const faults = ['Fault":"businessKey', 'Fault":"idempotencyKey', 'TENANT_CONFLICT', 'BUSINESS_KEY_HELD'];
    expect([...rare, ...faults].filter((word) => !text.includes(word))).toEqual([]);
  },
);
