/** The store puts names and keys into update pipelines, where a string that begins with `$` would be a field path. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import { specOf } from '../../lib/testing/contract/store/schedules/bench.js';
import { Limited } from '../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, LANE, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { useMongoSubject } from './mongo-subject.js';

const createSubject = useMongoSubject();
let scene: Scene;

beforeEach(async () => {
  const opened = new OpenedSubject(await createSubject());
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => scene.opened.close());

describe.each(['$payload', '$$REMOVE', 'a.b'])('the string %s stays a string', (text) => {
  it('as the name and the key of a limit', async () => {
    const rateLimit = { max: 2, durationMs: HOUR_MS };
    const shape = { name: text, isKeyed: true, order: 'kept', concurrency: 1, rateLimit } as const;
    const limited = await Limited.declare(scene, shape);
    const [first, second] = await limited.insert(3, text);
    const job = await limited.admitOne();
    expect(job).toMatchObject({ id: first, permits: [{ limit: text, key: text, rateKey: text }] });
    expect(await scene.limits.list(text)).toMatchObject([{ name: text }]);
    expect(await scene.limits.keys(text, { maxKeys: 10 })).toMatchObject([{ key: text, running: 1 }]);
    await scene.node.settle(job, { outcome: 'succeeded' });

    await scene.limits.hold(text, text, HOUR_MS);
    const bystanders = await limited.insert(1, 'other');
    expect(await limited.admitIds()).toEqual(bystanders);
    await scene.limits.change(text, { kind: 'resume', key: text });
    await scene.limits.changeKey(text, text, { rateLimit: { ...rateLimit, max: 5 } });
    expect(await limited.admitIds()).toEqual([second]);
  });

  it('as a lane', async () => {
    const buckets = scene.connection.buckets;
    const bucket = await scene.connection.nodes.openBucket(scene.node.ref, text);
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const plain = await scene.node.inserted();
    const withLimit = await limited.insert(1);
    await buckets.move({ from: LANE, to: text });
    const claim = async () => idsOf((await scene.node.exchange({ bucket, want: 10 })).claimed);

    await buckets.pauseLane(text);
    expect(await buckets.lanes()).toContainEqual(
      expect.objectContaining({ name: text, pausedAt: expect.anything() }),
    );
    expect(await claim()).toEqual([]);
    await buckets.resumeLane(text);
    expect([await claim(), await limited.admitIds({ bucket })]).toEqual([[plain.id], withLimit]);
    expect(await scene.view(plain)).toMatchObject({ lane: text });
  });

  it('as the id of a schedule', async () => {
    const schedules = scene.connection.schedules;
    const at = await schedules.now();
    const spec = specOf(text, LANE, { name: text, businessKey: text });
    await schedules.write([{ spec, revision: undefined, anchor: at, nextAt: at }]);
    const { due } = await schedules.due({ node: scene.node.ref, leaseMs: HOUR_MS, limit: 10 });
    expect(due).toMatchObject([{ id: text, name: text, businessKey: text }]);

    const run = { at, jobId: uuidv7(), delayMs: 0, missed: 0, ifBusy: 'skip' } as const;
    const { revision } = due[0]!;
    await schedules.fire([{ id: text, revision, nextAt: at, advanceTo: undefined, runs: [run], missed: [] }]);
    expect(await schedules.occurrences({ scheduleId: text, limit: 10 })).toMatchObject([
      { jobId: run.jobId },
    ]);
    expect(await schedules.list({ limit: 10, search: text })).toMatchObject([{ id: text, liveJobs: 1 }]);
    expect(await schedules.delete([text])).toEqual([{ id: text, canceled: [run.jobId] }]);
  });
});
