/** Runs the jobs. Each handler runs as the tenant that enqueued the job, so `TenantData` works as it does in a request. */
import { Injectable } from '@nestjs/common';
import { type ChunkItem, Job, JobContext, type PayloadOf } from 'nestjs-ratchet';
import { Mailer } from './mailer.js';
import { CountEdit, EmailConfirmed, ExportNotes, IndexNote, Onboard } from './saas.jobs.js';
import { TenantData } from './tenant-data.js';

@Injectable()
export class SaasHandlers {
  constructor(
    private readonly data: TenantData,
    private readonly mailer: Mailer,
  ) {}

  @Job(Onboard)
  async onboard({ email }: PayloadOf<typeof Onboard>, ctx: JobContext): Promise<void> {
    await ctx.step('ask', () => this.mailer.send(email, 'Please confirm your address'));
    await ctx.waitForSignal('confirmation', EmailConfirmed.for('owner'), { timeout: '7d' });
    // The service joins the step's transaction, although nothing passes that transaction on.
    await ctx.step('activate', () => this.data.activate(), { transactional: true });
  }

  @Job(IndexNote)
  async index({ id }: PayloadOf<typeof IndexNote>): Promise<void> {
    await this.data.indexNote(id);
  }

  /** A chunk has one tenant, so one statement counts all its edits. A retry may count twice, which is fine for a statistic. */
  @Job(CountEdit, { chunk: { size: 100, wait: '500ms' } })
  async count(edits: ChunkItem<void>[]): Promise<void> {
    await this.data.addEdits(edits.length);
  }

  @Job(ExportNotes)
  export(): Promise<object[]> {
    return this.data.notes();
  }
}
