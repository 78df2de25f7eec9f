/**
 * A local server that answers like OpenAI's chat completions, so that the sample needs no account. It follows a script,
 * which the specs replace. A real app does not need this file.
 */
import { randomInt, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

type Message = { role: string; content: string };
/** Yields the tokens and the tool calls of one reply. `signal` aborts when the client has left. */
export type Script = (
  messages: Message[],
  signal: AbortSignal,
) => AsyncIterable<string | { name: string; arguments: string }>;

const OPENINGS = ['Gladly.', 'Of course.', 'Here you are.', 'Very well.', 'Certainly.', 'With pleasure.'];
const ABOUT =
  'I am only a stand-in for a model, but each of my words is stored in the database. Reload the page while I write, ' +
  'or stop the server and start it again, and you still get exactly one answer. To see my tools, ask me for the time, ' +
  'or tell me to mail ada@example.com and bob@example.com.';

async function* smallTalk(messages: Message[]): ReturnType<Script> {
  const sinceQuestion = messages.slice(messages.findLastIndex(({ role }) => role === 'user'));
  const question = sinceQuestion[0]?.content ?? '';
  const results = sinceQuestion.filter(({ role }) => role === 'tool').map(({ content }) => content);
  const calls = [
    ...(/\btime\b/i.test(question) ? [{ name: 'current_time', arguments: '{}' }] : []),
    ...(question.match(/[\w.+-]+@[\w.-]*\w/g) ?? []).map((to) => ({
      name: 'send_mail',
      arguments: JSON.stringify({ to, text: 'Hello from the assistant!' }),
    })),
  ];
  const isCalling = calls.length > 0 && results.length === 0;
  const text = isCalling ? 'I need my tools for that.' : results.join(' ') || ABOUT;
  for (const word of `${OPENINGS[randomInt(OPENINGS.length)] ?? ''} ${text}`.split(/(?= )/))
    yield await sleep(60, word);
  if (isCalling) yield* calls;
}

export async function startStandInModel(script: Script = smallTalk) {
  const server = createServer((request, response) => {
    complete(script, request, response).catch(() => response.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const baseURL = `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`;
  return {
    options: { baseURL, apiKey: 'none', model: 'stand-in' },
    close: () => server.close().closeAllConnections(),
  };
}

async function complete(script: Script, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { messages } = (await json(request)) as { messages: Message[] };
  const left = new AbortController();
  response.on('close', () => left.abort()).writeHead(200, { 'content-type': 'text/event-stream' });
  const send = (chunk: object) => response.write(`data: ${JSON.stringify({ id: 'stand-in', ...chunk })}\n\n`);
  const sendDelta = (delta: object, finish_reason?: string) =>
    send({ choices: [{ index: 0, delta, finish_reason }] });

  let calls = 0;
  let tokens = Math.ceil(JSON.stringify(messages).length / 4);
  sendDelta({ role: 'assistant' });
  for await (const item of script(messages, left.signal)) {
    tokens += 1;
    if (typeof item === 'string') sendDelta({ content: item });
    else sendDelta({ tool_calls: [{ index: calls++, id: randomUUID(), type: 'function', function: item }] });
  }
  sendDelta({}, calls > 0 ? 'tool_calls' : 'stop');
  send({ choices: [], usage: { total_tokens: tokens } });
  response.end('data: [DONE]\n\n');
}
