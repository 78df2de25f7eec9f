/** Checks `onConflict: 'interrupt'` with the events `chat`. The messages of one key are sent one after another. */
import { type ChatWork, overlaps } from '../history.js';
import { type Facts, problem, type Rules } from './facts.js';

export const CHAT_RULES: Rules = {
  *'a successor does not overlap the handler that it has interrupted, until permitGrace has passed'(facts) {
    for (const [old, next] of successionsOf(facts, 'answer')) {
      const interrupt = facts.history.chats.messages.find(
        ({ key, no, outcome }) => key === old.key && no > old.no && outcome !== 'no',
      )!;
      const isInGrace =
        next.fromMs < interrupt.fromMs + facts.workload.settings.permitGraceMs - facts.toleranceMs;
      if (isInGrace && old.toMs > next.fromMs && (old.wasCanceled || !mayHaveLostClaim(facts, old)))
        yield problem(`Message ${next.no} of ${next.key} was answered beside message ${old.no}.`);
    }
  },

  *'a successor starts after the undo of the job that it has interrupted'(facts) {
    for (const [undo, next] of successionsOf(facts, 'undo'))
      if (undo.toMs > next.fromMs && !mayHaveLostClaim(facts, undo))
        yield problem(`Message ${next.no} of ${next.key} was answered before message ${undo.no} was undone.`);
  },

  *'an interrupted job sees its own business key'({ history }) {
    for (const { key, no, kind, seenKey } of history.chats.works)
      if (seenKey !== key) yield problem(`The ${kind} of message ${no} of ${key} saw the key ${seenKey}.`);
  },

  *'the last message of a chat is answered'(facts) {
    const { messages, works } = facts.history.chats;
    for (const [key, calls] of Map.groupBy(messages, (message) => message.key)) {
      const last = calls.findLast(({ outcome }) => outcome !== 'no');
      const isAnswered = works.some(
        (work) => work.key === key && work.no === last?.no && work.kind === 'answer',
      );
      // Crashes can use up the redeliveries of the job, or those of the undo that it waits for.
      if (last?.outcome === 'yes' && !isAnswered && facts.faults(last.fromMs, Infinity).length === 0)
        yield problem(`Message ${last.no} of ${key} was not answered.`);
    }
  },
};

/** Returns how many slots of the node the jobs of chats may have used. The work of a killed process has no end. */
export function chatSlotsOn({ history }: Facts, node: string, fromMs: number, toMs: number): number {
  const works = history.chats.works.filter(
    (work) => work.node === node && work.toMs < Infinity && overlaps(work, fromMs, toMs),
  );
  return works.length;
}

/** Pairs each work of this kind with the answers to later messages of its key. */
function successionsOf({ history }: Facts, kind: ChatWork['kind']): [ChatWork, ChatWork][] {
  const { works } = history.chats;
  return works
    .filter((old) => old.kind === kind)
    .flatMap((old) =>
      works
        .filter((next) => next.kind === 'answer' && next.key === old.key && next.no > old.no)
        .map((next): [ChatWork, ChatWork] => [old, next]),
    );
}

/** A handler whose node was rescued or drained can outlive its claim, and an interrupt knows only the current claim. */
function mayHaveLostClaim(facts: Facts, { fromMs, toMs, node }: ChatWork): boolean {
  return facts.faults(fromMs - facts.workload.settings.graceMs, toMs, node).length > 0;
}
