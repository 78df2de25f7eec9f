/** The contract cases for rolling deploys: the activation of features, and the search for reserved jobs. */
import { reserveFor } from '../../../jobs/rules/features.js';
import { Limited } from './limits/helpers.js';
import { type Cases, errorOf, JOB_NAME, MINUTE_MS, registrationOf, type Scene } from './scene.js';

const FEATURE = 'novelty';
const NEWER = { features: [FEATURE] };

const activate = ({ connection: { nodes } }: Scene, ...names: string[]) => nodes.activateFeatures(names);

const reservations = ({ connection: { nodes } }: Scene, name = JOB_NAME) => nodes.reservations([name]);

/** The node of each scene, `first`, has no features. */
export function describeFeatures({ it, expect }: Cases): void {
  it('activates a feature only after the last node without it has left', async (scene) => {
    await scene.peer({ id: 'newer', ...NEWER });
    expect(await activate(scene)).toEqual([]);
    expect(await activate(scene, FEATURE)).toEqual([{ name: FEATURE, isActive: false, lackedBy: ['first'] }]);
    await scene.connection.nodes.removeNode(scene.node.ref);
    expect(await activate(scene)).toEqual([{ name: FEATURE, isActive: false, lackedBy: [] }]);
    expect(await activate(scene, FEATURE, 'unknown')).toEqual([
      { name: FEATURE, isActive: true, lackedBy: [] },
      { name: 'unknown', isActive: false, lackedBy: ['newer'] },
    ]);
  });

  it('rejects a node without an active feature, whether it is new, returns, or takes over an id', async (scene) => {
    const { nodes } = scene.connection;
    const newer = await nodes.registerNode(registrationOf({ id: 'first', ...NEWER }));
    // The replaced node could still claim jobs through its bucket, which may delay the activation.
    await nodes.rescueOwn(newer, 3);
    await activate(scene, FEATURE);
    for (const register of [
      () => nodes.registerNode(registrationOf({ id: 'older' })),
      () => nodes.returnNode(registrationOf({ id: 'older' })),
      () => nodes.registerNode(registrationOf({ id: 'first', features: ['other'] })),
    ]) {
      const error = await errorOf(register);
      expect([String(error).includes(FEATURE), (error as { kind?: string }).kind]).toEqual([true, 'fatal']);
    }
    expect((await nodes.nodes()).map(({ id, epoch }) => ({ id, epoch }))).toEqual([newer]);
    await nodes.registerNode(registrationOf({ id: 'second', ...NEWER }));
  });

  it('reports reserved jobs as likely while a feature waits for a node, and shortly afterwards', async (scene) => {
    expect(await reservations(scene)).toBe('unused');
    await activate(scene, FEATURE);
    scene.travel(2 * MINUTE_MS);
    expect(await reservations(scene)).toBe('likely');
    await scene.connection.nodes.removeNode(scene.node.ref);
    await activate(scene, FEATURE);
    expect(await reservations(scene)).toBe('likely');
    scene.travel(2 * MINUTE_MS);
    expect(await reservations(scene)).toBe('none');
  });

  it('finds a reserved job from its insert until its end, but no job that only has limits', async (scene) => {
    const newer = await scene.peer(NEWER);
    await new Limited(scene, [{ concurrency: 1 }]).insert(1, '', { delayMs: MINUTE_MS });
    expect(await reservations(scene)).toBe('unused');
    await scene.node.inserted({ limits: reserveFor([FEATURE], undefined) });
    expect([await reservations(scene), await reservations(scene, 'other')]).toEqual(['likely', 'unused']);
    expect(await new Limited(scene, []).admitAll()).toEqual([]);
    expect(await reservations(scene)).toBe('likely');
    const job = await new Limited(newer, []).admitOne();
    expect(await reservations(scene)).toBe('likely');
    await newer.node.settle(job, { outcome: 'succeeded' });
    expect(await reservations(scene)).toBe('unused');
  });

  it('the reasons name the features that a job and the cluster wait for', async (scene) => {
    await activate(scene, FEATURE);
    const { id } = await scene.node.inserted({ limits: reserveFor([FEATURE], undefined) });
    expect((await scene.reasons.job(id))?.job).toMatchObject(NEWER);
    expect((await scene.reasons.examination.nodes()).wantedFeatures).toEqual([FEATURE]);
  });
}
