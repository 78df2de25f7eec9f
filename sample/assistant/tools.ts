/** The tools that the model can call. A model can name any tool with any input, so both are checked first. */
import { Logger } from '@nestjs/common';
import { z } from 'zod';
import type { ToolCall } from './assistant.jobs.js';

function defineTool<Input>(tool: {
  name: string;
  description: string;
  needsApproval: boolean;
  input: z.ZodType<Input>;
  run: (input: Input) => string;
}) {
  return {
    ...tool,
    bind(json: string) {
      const input = tool.input.parse(JSON.parse(json || '{}'));
      return () => tool.run(input);
    },
  };
}

const TOOLS = [
  defineTool({
    name: 'current_time',
    description: 'Returns the current date and time.',
    needsApproval: false,
    input: z.object({}),
    run: () => `It is ${new Date().toUTCString()}.`,
  }),
  defineTool({
    name: 'send_mail',
    description: 'Sends an e-mail.',
    needsApproval: true,
    input: z.object({ to: z.string(), text: z.string() }),
    run({ to }) {
      // The sample only logs the mail.
      Logger.log(`Sent a mail to ${JSON.stringify(to)}`, 'Tools');
      return `The mail to ${to} was sent.`;
    },
  }),
];

export const TOOL_DESCRIPTIONS = TOOLS.map(({ name, description, input }) => ({
  type: 'function' as const,
  function: { name, description, parameters: z.toJSONSchema(input) },
}));

/** Returns the function that runs the call, or the problem that the model must correct. */
export function prepareTool({
  function: { name, arguments: json },
}: ToolCall): { needsApproval: boolean; run: () => string } | { problem: string } {
  const tool = TOOLS.find((each) => each.name === name);
  if (!tool) return { problem: `There is no tool named ${name}.` };
  try {
    return { needsApproval: tool.needsApproval, run: tool.bind(json) };
  } catch (error) {
    return { problem: `The input of ${name} is not valid: ${String(error)}` };
  }
}
