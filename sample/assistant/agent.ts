/** The loop of model and tool calls. After a wait or a crash, it continues on any replica. */
import { Injectable } from '@nestjs/common';
import { Job, type JobContext, StepFailedError, UnrecoverableError } from 'nestjs-ratchet';
import {
  Answer,
  approvalKey,
  CallModel,
  type Chat,
  Decision,
  type Part,
  type ToolCall,
} from './assistant.jobs.js';
import { prepareTool } from './tools.js';

const MAX_TURNS = 10;

@Injectable()
export class Agent {
  @Job(Answer)
  async answer(chat: Chat, ctx: JobContext): Promise<Chat> {
    const messages = [...chat.messages];
    for (let turn = 1; turn <= MAX_TURNS; turn++) {
      const step = `model-${turn}`;
      show(ctx, { type: 'reply', step });
      const reply = await ctx.call(step, CallModel, { messages });
      messages.push(reply);
      if (!reply.tool_calls) return { messages };

      for (const [index, call] of reply.tool_calls.entries()) {
        const content = await useTool(ctx, `tool-${turn}-${index + 1}`, call);
        show(ctx, { type: 'note', text: content });
        messages.push({ role: 'tool', tool_call_id: call.id, content });
      }
    }
    throw new UnrecoverableError(`The model has not finished after ${MAX_TURNS} turns.`);
  }
}

/** Returns what the model is told about its call. */
async function useTool(ctx: JobContext, step: string, call: ToolCall): Promise<string> {
  const tool = prepareTool(call);
  if ('problem' in tool) return tool.problem;
  show(ctx, { type: 'note', text: `${call.function.name} ${call.function.arguments}` });
  if (!tool.needsApproval) return ctx.step(step, tool.run);

  show(ctx, { type: 'approval', step });
  const signal = Decision.for(approvalKey(ctx.jobId, step));
  const decision = await ctx.waitForSignal(`approve ${step}`, signal, { timeout: '1d' });
  if (!decision?.approved) return 'The user has not approved this call.';
  try {
    return await ctx.step(step, tool.run, { atMostOnce: true, timeout: '30s' });
  } catch (error) {
    if (!(error instanceof StepFailedError)) throw error;
    return 'It is unknown whether this call has worked. The user must check that before another call.';
  }
}

function show(ctx: JobContext, part: Part): void {
  ctx.emit(part);
}
