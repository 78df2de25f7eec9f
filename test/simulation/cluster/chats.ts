/** Makes the calls of the events `chat`, and gives each node their handler. `checks/chats.ts` judges them. */
import { type INestApplicationContext, type Provider } from '@nestjs/common';
import { defineJob, Job, type JobContext, JobScheduler } from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type ChatMessage, type ChatWork, type History } from '../history.js';
import { CHAT, type ChatEvent } from '../workload/workload.js';
import { FAULTS } from './service.js';

const ANSWER_MS = 400;
const UNDO_MS = 200;

type Message = ChatEvent['messages'][number] & { readonly key: string; readonly no: number };
const Answer = defineJob<Message>(CHAT);

export function chatProvider(history: History, node: string): Provider {
  class ChatHandler {
    @Job(Answer)
    async answer({ key, no, hasUndo, ignoresSignal }: Message, ctx: JobContext): Promise<void> {
      const work = async (kind: ChatWork['kind'], forMs: number, signal?: AbortSignal): Promise<void> => {
        const span: ChatWork = { ...history.begin(), key, no, kind, node, seenKey: ctx.businessKey };
        history.chats.works.push(span);
        await sleep(realTime, forMs, signal);
        Object.assign(span, { toMs: history.nowMs, wasCanceled: isCanceled(ctx) });
      };
      const answer = () => work('answer', ANSWER_MS, ignoresSignal ? undefined : ctx.signal);
      if (!hasUndo) return await answer();
      await ctx.step('draft', () => undefined, { compensate: () => work('undo', UNDO_MS) });
      await ctx.step('answer', answer);
    }
  }
  return ChatHandler;
}

function isCanceled({ signal }: JobContext): boolean {
  return (signal.reason as { reason?: string } | undefined)?.reason === 'canceled';
}

export async function sendChat(
  appOf: () => INestApplicationContext,
  history: History,
  { key, messages }: ChatEvent,
): Promise<void> {
  for (const [no, message] of messages.entries()) {
    await sleep(realTime, message.afterMs);
    const call: ChatMessage = { ...history.begin(), key, no, outcome: 'unknown' };
    history.chats.messages.push(call);
    try {
      const options = { businessKey: key, onConflict: message.onConflict };
      await appOf()
        .get(JobScheduler)
        .enqueue(Answer, { ...message, key, no }, options);
      call.outcome = 'yes';
    } catch (error) {
      const { code = 'none', stack } = error as Error & { code?: string };
      if (code === 'BUSINESS_KEY_HELD' && message.onConflict === 'replace') call.outcome = 'no';
      else if (!FAULTS.includes(code)) history.surprises.push(`chat: ${stack}`);
    }
    call.toMs = history.nowMs;
    // A call without an answer may still take effect, and the next message could overtake it.
    if (call.outcome === 'unknown') return;
  }
}
