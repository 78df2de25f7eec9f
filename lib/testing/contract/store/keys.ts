/**
 * Cases of `describeStoreContract` for keys that another job name or another tenant has taken. A store may insert one job
 * and several jobs in different ways, so each rule is tested with both.
 */
import { scopedKey } from '../../../jobs/rules/tenants.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { handlerKeyOf } from '../../../store/rules/keys.js';
import { type Cases, extras, HOUR_MS, JOB_NAME, type Scene } from './scene.js';

type Kind = 'businessKey' | 'idempotencyKey';
/** With `isScoped`, the key has the form of a key that belongs to a tenant. */
type Call = Partial<NewJob> & { readonly tenant?: string; readonly isScoped?: boolean };
/** A call that takes a key, a second call with that key, and what the result of the second call must contain. */
type Rule = readonly [first: Call, second: Call, result: object];

const WEEK_MS = 168 * HOUR_MS;
const [A, B, OTHER_NAME] = [{ tenant: 'a' }, { tenant: 'b' }, { name: 'other' }];
const scoped = (call: Call): Call => ({ ...call, isScoped: true });
const [CREATED, EXISTING, HELD] = [{ outcome: 'created' }, { outcome: 'existing' }, { outcome: 'held' }];
const NO_TENANT = { ...HELD, tenantFault: 'missing' };

function jobOf({ node }: Scene, kind: Kind, bare: string, { tenant, isScoped, ...rest }: Call): NewJob {
  const key = isScoped && tenant ? scopedKey(tenant, bare) : bare;
  const keyed: Call =
    kind === 'businessKey'
      ? { businessKey: key, onConflict: 'return' }
      : { idempotencyKey: { key, expiresInMs: HOUR_MS } };
  return node.job({ ...keyed, ...(tenant && extras({ tenant })), ...rest });
}

export function describeTakenKeys({ it, expect }: Cases): void {
  const check = (kind: Kind, rules: readonly Rule[]) => async (scene: Scene) => {
    for (const [no, [first, second, result]] of rules.entries())
      for (const others of [[], [scene.node.job()]]) {
        const jobBy = (call: Call): NewJob => jobOf(scene, kind, `${no} ${others.length}`, call);
        const [owner, job] = [jobBy(first), jobBy(second)];
        await scene.jobs.insert([owner]);
        const [actual] = await scene.jobs.insert([job, ...others]);
        expect({ no, ...actual }).toMatchObject({
          no,
          ...result,
          ...(actual?.outcome === 'existing' && { id: owner.id }),
        });
        const stored = [
          actual?.outcome === 'created' && job,
          actual?.outcome !== 'held' && others[0],
          owner,
        ].filter(Boolean);
        expect(
          await scene.jobs.count({ ids: [owner, job, ...others].map(({ id }) => id), statuses: ['pending'] }),
        ).toBe(stored.length);
      }
  };

  it(
    'keyCheck reports the status of the owner of an idempotency key, and rejects an owner of another name',
    check('idempotencyKey', [
      [{}, { keyCheck: 'strict' }, { ...EXISTING, status: 'pending' }],
      [OTHER_NAME, {}, EXISTING],
      [OTHER_NAME, { keyCheck: 'strict' }, { ...HELD, otherName: 'other' }],
    ]),
  );

  it('keyCheck reports the status of an ended owner, and none for a deleted owner', async (scene) => {
    for (const status of ['succeeded', 'failed', undefined] as const) {
      const call = (): NewJob => jobOf(scene, 'idempotencyKey', String(status), { keyCheck: 'strict' });
      const owner = await scene.node.claimOne(call());
      await scene.node.settle(owner, { outcome: status ?? 'succeeded', error: 'no', drop: !status });
      expect(await scene.jobs.insert([call()])).toEqual([{ ...EXISTING, id: owner.id, status }]);
    }
  });

  it(
    'a business key neither returns nor replaces a job of another name',
    check(
      'businessKey',
      (['reject', 'return', 'replace'] as const).map((onConflict) => [
        { name: 'ends in false' },
        { onConflict },
        { ...HELD, holderName: 'ends in false' },
      ]),
    ),
  );

  it('an idempotency key with the default period stays taken while its job is live, also through retention', async (scene) => {
    for (const others of [() => [], () => [scene.node.job()]])
      for (const tenant of [undefined, 'a'])
        for (const lasts of [{ lastsWhileLive: true } as const, undefined]) {
          const bare = `${others().length} ${tenant} ${!lasts}`;
          const idempotencyKey = {
            key: tenant ? scopedKey(tenant, bare) : bare,
            expiresInMs: HOUR_MS,
            ...lasts,
          };
          const call = () => scene.node.job({ idempotencyKey, ...(tenant && extras({ tenant })) });
          const insert = async () => (await scene.jobs.insert([call(), ...others()]))[0];
          const first = await scene.node.inserted(call());
          scene.travel(2 * HOUR_MS);
          await scene.jobs.retain({ historyMs: WEEK_MS, deadLetterMs: WEEK_MS, executionMs: WEEK_MS });
          expect(await insert()).toMatchObject(lasts ? { ...EXISTING, id: first.id } : CREATED);
          await scene.jobs.cancel(first.id);
          if (lasts) expect(await insert()).toMatchObject(CREATED);
        }
  });

  it('a spooled call repeats an expired idempotency key whose job was live at the time of that call', async (scene) => {
    const idempotencyKey = { key: 'webhook', expiresInMs: HOUR_MS, lastsWhileLive: true } as const;
    const { id } = await scene.node.inserted(scene.node.job({ idempotencyKey }));
    const spooled = async () => {
      scene.travel(2 * HOUR_MS);
      const acceptedAt = await scene.jobs.now();
      return { ...scene.node.job({ idempotencyKey }), acceptedAt, runAt: acceptedAt };
    };
    const [first, second] = [await spooled(), await spooled()];
    expect(await scene.jobs.restore([first])).toMatchObject([{ ...EXISTING, id }]);
    scene.travel(HOUR_MS);
    await scene.jobs.cancel(id);
    expect(await scene.jobs.restore([second])).toMatchObject([{ ...EXISTING, id }]);
    expect(await scene.jobs.restore([await spooled()])).toMatchObject([CREATED]);
  });

  it("a job with a tenant's idempotency key is claimed with the value for its handler", async (scene) => {
    const job = await scene.node.claimOne(jobOf(scene, 'idempotencyKey', 'ключ', scoped(A)));
    expect(job.idempotencyKey).toBe(handlerKeyOf(scopedKey('a', 'ключ')));
  });

  for (const kind of ['businessKey', 'idempotencyKey'] as const) {
    const foreign = { ...HELD, tenantFault: kind };
    const inContext = extras({ context: { org: 'a' } });
    it(
      `a global ${kind} never gives a tenant the job of another tenant`,
      check(kind, [
        [A, B, foreign],
        [A, { ...B, onConflict: 'replace' }, foreign],
        [inContext, { ...B, tenantField: 'org' }, foreign],
        [inContext, { ...A, tenantField: 'org' }, EXISTING],
        [A, {}, EXISTING],
        [{}, A, EXISTING],
      ]),
    );

    it(`a ${kind} whose job may have its tenant in an encrypted context is unread, until the call has owners`, async (scene) => {
      const insert = async (call: Call, key = 'old') =>
        (await scene.jobs.insert([jobOf(scene, kind, key, { ...call, tenantField: 'org' })]))[0];
      const { id } = await scene.node.inserted(jobOf(scene, kind, 'old', extras({ encrypted: 'secret' })));
      for (const call of [B, scoped(B)])
        expect(await insert(call)).toMatchObject({ ...foreign, unread: { id, encrypted: 'secret' } });
      expect(await insert({})).toMatchObject(EXISTING);
      for (const owner of ['b', ''])
        expect(await insert({ ...scoped(B), owners: { [id]: owner } })).toMatchObject(EXISTING);
      expect(await insert({ ...scoped(B), owners: { [id]: 'a' } })).toMatchObject(CREATED);
      await insert(extras({ encrypted: 'secret', hasNoTenant: true }), 'webhook');
      expect(await insert(scoped(B), 'webhook')).toMatchObject(EXISTING);
    });

    if (kind === 'idempotencyKey')
      it('a spooled call is unread if the job of its key may have its tenant in an encrypted context', async (scene) => {
        const { id } = await scene.node.inserted(jobOf(scene, kind, 'old', extras({ encrypted: 'secret' })));
        const acceptedAt = await scene.jobs.now();
        const job = {
          ...jobOf(scene, kind, 'old', scoped(B)),
          tenantField: 'org',
          acceptedAt,
          runAt: acceptedAt,
        };
        expect(await scene.jobs.restore([job])).toMatchObject([{ ...foreign, unread: { id } }]);
        expect(await scene.jobs.restore([{ ...job, owners: { [id]: 'a' } }])).toMatchObject([CREATED]);
      });

    it(
      `a perTenant ${kind} is taken only for its tenant, also if a deploy switches perTenant`,
      check(kind, [
        [scoped(A), scoped(B), CREATED],
        [scoped(A), scoped(A), EXISTING],
        [A, scoped(A), EXISTING],
        [scoped(A), A, EXISTING],
        [A, scoped(B), CREATED],
        [{ ...A, ...OTHER_NAME }, scoped(A), CREATED],
        [{}, scoped(A), EXISTING],
        [scoped(A), {}, NO_TENANT],
        [scoped(A), OTHER_NAME, CREATED],
      ]),
    );

    it(`a ${kind} with isScopeUnknown belongs to its tenant, unless a handler has declared global keys`, async (scene) => {
      const [first, second] = [A, B].map((call) => ({ ...call, isScopeUnknown: true }) as const) as [
        Call,
        Call,
      ];
      await check(kind, [[first, second, CREATED]])(scene);
      await scene.jobs.declareScopes([{ name: OTHER_NAME.name, hasTenantKeys: false, needsTenant: false }]);
      const insert = (call: Call) =>
        scene.jobs.insert([jobOf(scene, kind, 'global', { ...call, ...OTHER_NAME })]);
      expect([...(await insert(first)), ...(await insert(second))]).toMatchObject([CREATED, foreign]);
    });

    it(`a ${kind} with isScopeUnknown gets the declared scope, until that scope is deleted`, async (scene) => {
      const declare = (isOn: boolean) =>
        scene.jobs.declareScopes([{ name: JOB_NAME, hasTenantKeys: isOn, needsTenant: isOn }]);
      const unknown = { isScopeUnknown: true } as const;
      await declare(true);
      await check(kind, [
        [{ ...A, ...unknown }, { ...B, ...unknown }, CREATED],
        [{ ...A, ...unknown }, scoped(A), EXISTING],
        [OTHER_NAME, unknown, NO_TENANT],
      ])(scene);
      const { limits } = scene.connection;
      await (kind === 'businessKey' ? limits.forgetQueues([], [JOB_NAME]) : declare(false));
      expect(await scene.jobs.insert([jobOf(scene, kind, 'new', unknown)])).toMatchObject([CREATED]);
    });
  }

  it('a query finds a perTenant business key only with a tenant or with hasScopedKeys', async (scene) => {
    await scene.jobs.insert([A, B].map((call) => jobOf(scene, 'businessKey', 'key', scoped(call))));
    const counts = [{}, A, { hasScopedKeys: true } as const].map((query) =>
      scene.jobs.count({ businessKeys: ['key'], ...query }),
    );
    expect(await Promise.all(counts)).toEqual([0, 1, 2]);
  });

  it("no redrive revives a job whose business key a live job has taken in a tenant's scope", async (scene) => {
    const failed = [];
    for (const call of [A, {}])
      failed.push(await scene.failOne('no', jobOf(scene, 'businessKey', 'key', call)));
    const holder = await scene.node.inserted(jobOf(scene, 'businessKey', 'key', scoped(A)));
    for (const { id } of failed)
      expect(await scene.jobs.redrive(id)).toMatchObject({ ...HELD, holder: holder.id });
    expect((await scene.jobs.control({ kind: 'redrive' }, {})).changed).toEqual([]);
  });

  it("one redrive revives either a job without a tenant or a tenant's job with its business key", async (scene) => {
    for (const call of [{}, scoped(A)]) await scene.failOne('no', jobOf(scene, 'businessKey', 'key', call));
    expect((await scene.jobs.control({ kind: 'redrive' }, {})).changed.length).toBe(1);
  });
}
