/**
 * Jobs emit tokens from a step, and another process reads them. The delay is the time from the call that emits a token until
 * a reader has it. The CPU time is that of both processes and the server. All figures are for one emitted token.
 *
 * DBOS writes as its manual shows for a model's tokens, with an awaited `writeStream` for each. A system that cannot keep up
 * emits late, which shows in its rate and not in its delay. The variant of an entry is its number of readers.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { askAll, costPerJob, takeSample } from './rounds.mjs';

const SECONDS = 5;
/** Ratchet writes a mark for a step that has run for a second. That cost belongs to the job's start, and not to its tokens. */
const LEAD_IN_MS = 1500;
const SYSTEMS = ['ratchet', 'dbos-direct'];

function streams({ jobs, speakers = jobs, perSecond }) {
  return {
    // The first process writes, so `--profile` records the writer.
    processes: () => 2,
    async round(entry) {
      const [writer, reader] = entry.nodes;
      const tokens = Math.ceil(SECONDS * perSecond * entry.scale);
      const jobIds = await writer.ask('startWriters', { jobs, speakers, tokens, perSecond });
      const ids = Array.from({ length: Number(entry.variant ?? jobs) }, (_, n) => jobIds[n % jobs]);
      await reader.ask('startReaders', { ids, speakingIds: jobIds.slice(0, speakers), tokens });
      await sleep(LEAD_IN_MS);

      const before = await takeSample(entry);
      const startedAt = await writer.ask('emitTokens');
      const endedAt = await reader.ask('untilTokensRead');
      const after = await takeSample(entry);

      await writer.ask('finishWriters');
      const delays = await reader.ask('tokenDelays');
      await askAll(entry.nodes, 'close');
      await entry.storage.clear();
      const { cpu, ...cost } = costPerJob(before, after, speakers * tokens);
      return { cpu, ...delays, rate: (speakers * tokens * 1000) / (endedAt - startedAt), ...cost };
    },
  };
}

const liveTokens = (jobs, goals) => ({
  title: `${jobs} jobs emit 50 tokens a second, each with a reader in another process, where "job" in a figure means one token`,
  entries: SYSTEMS,
  ...streams({ jobs, perSecond: 50 }),
  goals,
});

const manyReaders = (what, jobs) => ({
  title: `10, 100 and 1 000 readers in one process, ${what}, where "job" in a figure means one token`,
  subject: 'ratchet/1000',
  entries: SYSTEMS.flatMap((system) => [10, 100, 1000].map((readers) => `${system}/${readers}`)),
  ...streams({ jobs, speakers: 10, perSecond: 10 }),
  // The bound leaves room for noise, because timing sets how many tokens share a statement.
  goals: ['ratchet/10', 'ratchet/100'].map((fewer) => ({ figure: 'statements', atMost: 1.25, of: [fewer] })),
});

export const STREAMS = {
  tokens100: liveTokens(100, [
    { figure: 'cpu', atMost: 0.2, of: ['dbos-direct'] },
    { figure: 'p50', atMost: 50 },
  ]),
  // With this load, neither system fills two cores, so the delays are comparable.
  tokens10: liveTokens(10, []),
  'readers-shared': manyReaders('of 10 jobs that emit 10 tokens a second', 10),
  'readers-apart': manyReaders('each of its own job; 10 of 1 000 jobs emit 10 tokens a second', 1000),
};
