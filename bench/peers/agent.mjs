/** The model and the user of scenarios/turns.mjs, which are the same for every system. node.mjs calls this file. */
import { setTimeout as sleep } from 'node:timers/promises';
import { sum, textOf } from './numbers.mjs';
import { traffic } from './processes.mjs';

/** The user's time to reply. It is long enough for Ratchet to suspend the job. */
const REPLY_MS = 25;
const PART_BYTES = 100;
const PART_TEXT_LENGTH = 65;

export function makeAgent({ bytes, turns, variant }) {
  traffic();
  const [count, textLength] = variant === 'parts' ? [bytes / PART_BYTES, PART_TEXT_LENGTH] : [1, bytes];
  let answered = Promise.withResolvers();
  return {
    turns,
    variant,
    answer() {
      answered.resolve();
      const text = textOf(count * textLength);
      const content = Array.from({ length: count }, (_, no) => ({
        type: 'text',
        no,
        text: text.slice(no * textLength, (no + 1) * textLength),
      }));
      return { role: 'assistant', content };
    },
    lengthOf: (answers) => sum(answers.map(({ content }) => sum(content.map(({ text }) => text.length)))),
    /** `start` starts the workflow, and resolves to its `send` and `result`. */
    async converse(start) {
      const readBefore = traffic().read;
      const { send, result } = await start();
      for (let turn = 0; turn < turns; turn++) {
        await answered.promise;
        answered = Promise.withResolvers();
        await sleep(REPLY_MS);
        await send({ text: `message ${turn}` });
      }
      const length = await result();
      return { length, expectedLength: turns * count * textLength, readBytes: traffic().read - readBefore };
    },
  };
}
