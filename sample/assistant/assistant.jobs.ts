/** Defines the jobs of the assistant. Ratchet's jobs hold all of its state, so the app has no table. */
import { defineJob, defineLimit, defineSignal } from 'nestjs-ratchet';
import type { OpenAI } from 'openai';

export type Chat = { messages: OpenAI.ChatCompletionMessageParam[] };
export type ToolCall = OpenAI.ChatCompletionMessageFunctionToolCall;
export type Reply = { role: 'assistant'; content: string; tool_calls?: ToolCall[] };

/** What an answer emits for the page. For a `reply`, the page reads the tokens of the model call that `step` names. */
export type Part = { type: 'note'; text: string } | { type: 'reply' | 'approval'; step: string };

export const MAX_REPLY_TOKENS = 2000;

/** Each tenant may use 20 000 tokens a minute. A call reserves an estimate, and then reports what it has used. */
export const Tokens = defineLimit<Chat>('tokens', {
  perTenant: true,
  rateLimit: {
    max: 20_000,
    duration: '1m',
    cost: ({ messages }) => Math.ceil(JSON.stringify(messages).length / 4) + MAX_REPLY_TOKENS,
  },
});

/** Answers the last message, and returns the whole chat. */
export const Answer = defineJob<Chat, Chat>('assistant.answer', { perTenant: true });

/** A limit applies to jobs, so each model call is a job. It emits the tokens of its reply. */
export const CallModel = defineJob<Chat, Reply>('assistant.model', {
  limits: [Tokens],
  maxRetries: 3,
  timeout: '5m',
});

export const Decision = defineSignal<{ approved: boolean }>('assistant.decision', { perTenant: true });

/** Each approval has its own key. With only the job's id as the key, a second click would approve the next tool. */
export const approvalKey = (answerId: string, step: string) => `${answerId}/${step}`;
