/** graphile-worker's `WorkerUtils`, with a task for each pass. */
import { open as openGraphile } from '../../systems/graphile.mjs';
import { payloadOf, range, tomorrow } from '../rows/shapes.mjs';

export async function open({ url }) {
  const { queue: utils, close } = await openGraphile({ url });
  await utils.migrate();
  const appFor = (name) => ({
    utils,
    name,
    async addDelayed(count) {
      const jobs = range(count).map((n) => ({ identifier: name, payload: payloadOf(n), runAt: tomorrow() }));
      return (await utils.addJobs(jobs)).map(({ id }) => id);
    },
  });
  return { appFor, close };
}
