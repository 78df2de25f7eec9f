import { afterEach, expect, it, jest } from '@jest/globals';
import { ObjectId, UUID } from 'mongodb';
import { RatchetInstances, RatchetModule, RatchetMonitor } from '../../../lib/index.js';
import { memoryStore } from '../../../lib/stores/memory/index.js';
import { Apps } from '../../support/module/app.js';
import { until } from '../../support/until.js';

const apps = new Apps();
const logger = { log: jest.fn(), error: jest.fn(), warn: jest.fn<(line: string) => void>() };
afterEach(() => apps.closeAll());

async function boot(names: string[], options = {}, store = memoryStore()) {
  const imports = names.map((name) =>
    RatchetModule.forRoot({ name, group: 'shards', store, schema: name, ...options }),
  );
  return (await apps.boot({ imports }, (builder) => builder.setLogger(logger))).get(RatchetInstances);
}

it('picks the same instance for an ObjectId or a UUID as for its string', async () => {
  const instances = await boot(['a', 'b', 'c'], { worker: false });
  const ids = Array.from('0123456789').flatMap((digit) => [
    new ObjectId(digit.repeat(24)),
    new UUID(digit.repeat(32)),
  ]);
  for (const id of ids)
    expect(instances.pick('shards', id).name).toBe(instances.pick('shards', id.toString()).name);
});

it.each([true, false])(
  'warns at boot if a live node has other members in the group (worker: %s)',
  async (worker) => {
    const store = memoryStore();
    const first = await boot(['a', 'b'], { nodeId: 'first' }, store);
    await until(async () => (await first.get('a').get(RatchetMonitor).nodes()).length === 1);
    logger.warn.mockClear();
    const warnings = () =>
      logger.warn.mock.calls.map(([line]) => line).filter((line) => line.includes('pick()'));

    await boot(['b', 'a'], { worker: false }, store);
    await boot(['a', 'c'], { nodeId: 'second', worker }, store);

    await until(() => warnings().length > 0);
    const line = expect.stringMatching(/"shards".* a, c in this process, but a, b on node "first"/);
    expect(warnings()).toEqual([line]);
  },
);
