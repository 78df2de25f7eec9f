/** The model and the user of scenarios/turns.mjs, which are the same for every system. node.mjs calls this file. */
import { randomBytes } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import { setTimeout as sleep } from 'node:timers/promises';
import { sum } from './numbers.mjs';

/** The user's time to reply. It is long enough for Ratchet to suspend the job. */
const REPLY_MS = 25;
const PART_BYTES = 100;
const PART_TEXT_LENGTH = 65;

let sockets;

/** Counts what the main thread receives from the database on the connections that it opens after the first call. */
function bytesRead() {
  if (!sockets) subscribe('net.client.socket', ({ socket }) => sockets.push(socket));
  sockets ??= [];
  return sum(sockets.map((socket) => socket.bytesRead));
}

/** Random text, because a database would compress a repeated letter to almost nothing. */
const textOf = (length) => randomBytes(length).toString('base64').slice(0, length);

export function makeAgent({ bytes, turns, variant }) {
  bytesRead();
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
      const readBefore = bytesRead();
      const { send, result } = await start();
      for (let turn = 0; turn < turns; turn++) {
        await answered.promise;
        answered = Promise.withResolvers();
        await sleep(REPLY_MS);
        await send({ text: `message ${turn}` });
      }
      const length = await result();
      return { length, expectedLength: turns * count * textLength, readBytes: bytesRead() - readBefore };
    },
  };
}
