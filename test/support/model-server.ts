/** A local stand-in for the HTTP APIs of OpenAI and Anthropic, and the real SDKs that call it. */
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import Anthropic from '@anthropic-ai/sdk';
import OpenAI from 'openai';

export const API_KEY = 'sk-proj-Zq81LmN4vT7xR2bK9cW5dY3hJ6pA0sEfGuVi';
export const PROMPT = 'My diagnosis is confidential.';
export const ANSWER = 'Get well soon.';
export const MESSAGES = [{ role: 'user' as const, content: PROMPT }];

export interface Refusal {
  readonly status: number;
  readonly headers?: Record<string, string>;
  readonly message?: string;
}

export class ModelServer {
  /** The next requests get these replies, and all later ones get an answer. */
  refusals: Refusal[] = [];
  requests = 0;
  readonly #server = createServer((request, response) => {
    void request.toArray().then((chunks) => {
      const { stream } = JSON.parse(Buffer.concat(chunks).toString()) as { stream?: boolean };
      this.#reply(response, request.url?.endsWith('/messages') === true, stream === true);
    });
  });

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async start(): Promise<void> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    await once(this.#server.close(), 'close');
  }

  openai(maxRetries = 0, apiKey = API_KEY): OpenAI {
    return new OpenAI({ baseURL: `${this.url}/v1`, apiKey, maxRetries });
  }

  anthropic(maxRetries = 0, apiKey = API_KEY): Anthropic {
    return new Anthropic({ baseURL: this.url, apiKey, maxRetries });
  }

  model(apiKey = API_KEY) {
    return createOpenAICompatible({ name: 'local', baseURL: `${this.url}/v1`, apiKey })('small');
  }

  #reply(response: ServerResponse, isAnthropic: boolean, isStream: boolean): void {
    this.requests += 1;
    const refusal = this.refusals.shift();
    const json = { 'content-type': 'application/json' };
    if (refusal) {
      const { status, headers, message = 'Try again later.' } = refusal;
      response.writeHead(status, { ...json, ...headers }).end(JSON.stringify({ error: { message } }));
    } else if (isStream) {
      const choices = [{ index: 0, delta: { role: 'assistant', content: ANSWER }, finish_reason: 'stop' }];
      const chunk = JSON.stringify({ ...COMPLETION, object: 'chat.completion.chunk', choices });
      response.writeHead(200, { 'content-type': 'text/event-stream' });
      response.end(`data: ${chunk}\n\ndata: [DONE]\n\n`);
    } else response.writeHead(200, json).end(JSON.stringify(isAnthropic ? MESSAGE : COMPLETION));
  }
}

const COMPLETION = {
  id: 'chat-1',
  object: 'chat.completion',
  created: 1,
  model: 'small',
  choices: [{ index: 0, message: { role: 'assistant', content: ANSWER }, finish_reason: 'stop' }],
  usage: { prompt_tokens: 7, completion_tokens: 4, total_tokens: 11 },
};

const MESSAGE = {
  id: 'message-1',
  type: 'message',
  role: 'assistant',
  model: 'small',
  content: [{ type: 'text', text: ANSWER }],
  stop_reason: 'end_turn',
  usage: { input_tokens: 7, output_tokens: 4 },
};
