/** Calls the model once, within the tenant's budget. If this job runs again, readers drop the tokens of the earlier attempt. */
import { Injectable } from '@nestjs/common';
import { Job, type JobContext } from 'nestjs-ratchet';
import { OpenAI } from 'openai';
import { CallModel, type Chat, MAX_REPLY_TOKENS, type Reply } from './assistant.jobs.js';
import { TOOL_DESCRIPTIONS } from './tools.js';

export interface ModelOptions {
  baseURL: string;
  apiKey: string;
  model: string;
}

@Injectable()
export class Model {
  private readonly client: OpenAI;
  private readonly model: string;

  constructor({ model, ...connection }: ModelOptions) {
    // Ratchet retries the job, and frees its slot while the provider says "later".
    this.client = new OpenAI({ ...connection, maxRetries: 0 });
    this.model = model;
  }

  @Job(CallModel)
  async call({ messages }: Chat, ctx: JobContext): Promise<Reply> {
    const { choices, usage } = await this.client.chat.completions
      .stream(
        {
          model: this.model,
          messages,
          tools: TOOL_DESCRIPTIONS,
          max_completion_tokens: MAX_REPLY_TOKENS,
          stream_options: { include_usage: true },
        },
        { signal: ctx.signal },
      )
      .on('content', (token) => ctx.emit(token))
      .finalChatCompletion();
    await ctx.reportCost(usage?.total_tokens);

    const message = choices[0]?.message;
    const tool_calls = message?.tool_calls?.filter((call) => call.type === 'function');
    return { role: 'assistant', content: message?.content ?? '', ...(tool_calls?.length && { tool_calls }) };
  }
}
