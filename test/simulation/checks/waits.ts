/** Checks sleeps and signals. `liveness.ts` checks that a job continues soon after its wait is over. */
import { type Mark } from '../history.js';
import { problem, type Rules } from './facts.js';
import { duplicatesIn } from './lists.js';
import { type PassedPart, passedPartsOf, signalsFor } from './workflows.js';

export const WAIT_RULES: Rules = {
  *'a sleep or the timeout of a wait does not end early'(facts) {
    for (const wait of passedPartsOf(facts).filter(({ round }) => round.isFirst)) {
      const { round, part, reached, passed } = wait;
      const waitMs = part.kind === 'sleep' ? part.forMs : (timeoutOf(wait) ?? 0);
      const tookMs = passed.atMs - reached.atMs;
      if (tookMs < waitMs - facts.toleranceMs)
        yield problem(`${part.name} ended after ${tookMs} ms.`, round.job);
    }
  },

  *'a job receives each of its signals once, and misses none'(facts) {
    const waits = passedPartsOf(facts).filter(({ part }) => part.kind === 'signal');
    for (const wait of waits) {
      const { round, part, reached, passed } = wait;
      const { job } = round;
      const earlier = waits.filter((other) => other.round === round && other.passed.atMs <= passed.atMs);
      const received = earlier.flatMap((other) => signalOf(other.passed)?.id ?? []);
      if (duplicatesIn(received).length > 0)
        yield problem(`${part.name} received a signal for the second time.`, job);

      const signal = signalOf(passed);
      const sent = facts
        .requests('signal')
        .filter(({ action, fromMs }) => action.label === job.label && fromMs <= passed.atMs);
      if (signal && (signal.label !== job.label || sent.every(({ action }) => action.id !== signal.id)))
        yield problem(`${part.name} received a signal that nobody had sent to the job.`, job);

      const timeoutMs = timeoutOf(wait);
      if (timeoutMs === undefined || !round.isFirst) continue;
      const arrived = signalsFor(facts, job, reached.atMs + timeoutMs - facts.toleranceMs);
      if (arrived.some((id) => !received.includes(id)))
        yield problem(`${part.name} timed out although a signal had arrived.`, job);
    }
  },
};

function signalOf({ value }: Mark): { id: string; label: string } | null {
  return value as { id: string; label: string } | null;
}

/** Returns the timeout of a wait for a signal, if the wait has ended by that timeout. */
function timeoutOf({ part, passed }: PassedPart): number | undefined {
  return part.kind === 'signal' && passed.value === null ? (part.timeoutMs ?? Infinity) : undefined;
}
