import { Injectable } from '@nestjs/common';
import { Recurring, RecurringContext } from 'nestjs-ratchet';

/** The id of the schedule that all processes of the sample share. */
export const TICK = 'tick';

/** The message that a worker process sends to its parent process. */
export interface Ticked {
  readonly scheduledFor: string;
}

/**
 * Declares a schedule that is due every second. Every process declares it, but only one process runs each occurrence.
 */
@Injectable()
export class TickJobs {
  // `overlap: 'allow'` stops the job of a killed process, which still counts as running for a moment, from blocking
  // later occurrences. `catchUp` makes sure that late occurrences are not dropped.
  @Recurring('* * * * * *', { id: TICK, overlap: 'allow', misfire: { catchUp: 100 } })
  tick(ctx: RecurringContext): void {
    process.send?.({ scheduledFor: ctx.scheduledFor.toISOString() } satisfies Ticked);
  }
}
