/**
 * Runs one conversation with an agent. In each turn, a step returns the model's answer, and the workflow then waits for the
 * user's next message. The message is sent a moment after the step, so the workflow really has to wait. The workflow keeps
 * every answer, and the runner checks their total length. Sender and worker share one process. All figures are for one turn.
 *
 * An answer is one text, except in the variant `parts`, where it is a list of objects of about 100 bytes. The variant `inbox`
 * sends with `signalOrStart`, and `call` gets each answer from a child job.
 */
import { costPerJob, expectCount, takeSample } from './rounds.mjs';

const TURNS = 200;

function conversation(kilobytes, entries, goals) {
  return {
    title: `an agent of ${TURNS} turns with results of ${kilobytes} kB, where "job" means one turn`,
    subject: entries[0],
    entries,
    async round(entry) {
      const [node] = entry.nodes;
      const turns = Math.ceil(TURNS * entry.scale);
      await node.ask('openAgent', { bytes: kilobytes * 1000, turns, variant: entry.variant });
      const before = await takeSample(entry);
      const { length, expectedLength, readBytes } = await node.ask('converse');
      const after = await takeSample(entry);
      await node.ask('close');
      expectCount(entry, 'characters', length, expectedLength);
      await entry.storage.clear();
      const { cpu, ...cost } = costPerJob(before, after, turns);
      return { cpu, ...cost, readBytes: readBytes / turns };
    },
    goals,
  };
}

const goalOf = (subject, peer) => ({ subject, figure: 'cpu', atMost: 1, of: [peer] });
const besideDbos = (kilobytes, variant = '') => {
  const entries = [`ratchet${variant}`, `dbos-direct${variant}`];
  return conversation(kilobytes, entries, [goalOf(...entries)]);
};
const withVariants = (system) => [system, `${system}/inbox`, `${system}/call`];

export const AGENT_TURNS = {
  turns2: besideDbos(2),
  turns50: besideDbos(50),
  'turns50-parts': besideDbos(50, '/parts'),
  'turns50-variants': conversation(50, withVariants('ratchet'), []),
};

export const MONGODB_TURNS = { 'mongodb-turns50': conversation(50, withVariants('ratchet-mongodb'), []) };
