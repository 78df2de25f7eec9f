/** The routes of the page. Any replica can serve any request, and each call reaches only the jobs of the request's tenant. */
import {
  BadRequestException,
  Body,
  type CanActivate,
  Controller,
  type ExecutionContext,
  Headers,
  Injectable,
  NotFoundException,
  Param,
  ParseBoolPipe,
  Post,
  Sse,
  UseGuards,
} from '@nestjs/common';
import { JobScheduler } from 'nestjs-ratchet';
import { Answer, approvalKey, CallModel, type Chat, Decision } from './assistant.jobs.js';

/** A guard can answer with 404, but an `@Sse` method that has awaited something may already have sent 200. */
@Injectable()
class OwnAnswer implements CanActivate {
  constructor(private readonly scheduler: JobScheduler) {}

  async canActivate(context: ExecutionContext) {
    const { id } = context.switchToHttp().getRequest<{ params: { id?: string } }>().params;
    if (id !== undefined && (await this.scheduler.get(id))?.name !== Answer.name)
      throw new NotFoundException();
    return true;
  }
}

@Controller('answers')
@UseGuards(OwnAnswer)
export class AssistantController {
  constructor(private readonly scheduler: JobScheduler) {}

  /** With an id, the question continues the chat of that answer. */
  @Post(['', ':id/next'])
  async ask(@Body('question') content: unknown, @Param('id') previousId?: string) {
    if (typeof content !== 'string' || !content) throw new BadRequestException('Send a question.');
    const previous = previousId ? await this.scheduler.get(previousId) : undefined;
    // An answer that has not succeeded has no result, but its payload has the chat up to its question.
    const { messages } = (previous?.result ?? previous?.payload ?? { messages: [] }) as Chat;
    const { id } = await this.scheduler.enqueue(Answer, {
      messages: [...messages, { role: 'user', content }],
    });
    return { id };
  }

  @Sse(':id')
  parts(@Param('id') id: string, @Headers('last-event-id') lastEventId?: string) {
    return this.scheduler.stream(id, { lastEventId });
  }

  /** The tokens are in the stream of the child job, which the answer starts just after it has emitted the step's name. */
  @Sse(':id/replies/:step')
  async tokens(
    @Param('id') id: string,
    @Param('step') step: string,
    @Headers('last-event-id') lastEventId?: string,
  ) {
    for await (const _change of this.scheduler.watch(id)) {
      const child = (await this.scheduler.steps(id)).find(({ name }) => name === step)?.child;
      if (child) return this.scheduler.stream(child.id, { lastEventId });
    }
    throw new NotFoundException();
  }

  @Post(':id/approvals/:step')
  async decide(
    @Param('id') id: string,
    @Param('step') step: string,
    @Body('approved', ParseBoolPipe) approved: boolean,
  ) {
    await this.scheduler.signal(Decision, { approved }, { key: approvalKey(id, step) });
  }

  /** The cancel also reaches the running model call, whose `ctx.signal` closes the connection to the provider. */
  @Post(':id/cancel')
  async cancel(@Param('id') id: string) {
    await this.scheduler.cancel(id);
  }

  /** The fork repeats only the last model call. It keeps the results of the earlier tools, so their mails are not sent again. */
  @Post(':id/regenerate')
  async regenerate(@Param('id') id: string) {
    const last = (await this.scheduler.steps(id)).findLast(({ child }) => child?.name === CallModel.name);
    if (!last) throw new BadRequestException('This answer has not called the model. Ask again.');
    const fork = await this.scheduler.fork(id, { from: last.name });
    return { id: fork.id };
  }
}
