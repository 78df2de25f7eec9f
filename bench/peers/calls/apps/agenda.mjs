/** Agenda without a worker, with a job name for each pass. */
import { open as openAgenda } from '../../systems/agenda.mjs';
import { payloadOf, range, tomorrow } from '../rows/shapes.mjs';

export async function open({ url }) {
  const { agenda, close } = await openAgenda({ url });
  const appFor = (name) => ({
    agenda,
    name,
    async addDelayed(count) {
      const jobs = await Promise.all(
        range(count).map((n) => agenda.schedule(tomorrow(), name, payloadOf(n))),
      );
      return jobs.map(({ attrs }) => attrs._id);
    },
  });
  return { appFor, close };
}
