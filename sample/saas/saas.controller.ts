/** The routes. Each call takes the tenant from the request, so it reaches only that tenant's jobs and schedules. */
import { Transactional } from '@nestjs-cls/transactional';
import {
  Body,
  Controller,
  Delete,
  Get,
  NotFoundException,
  Param,
  ParseEnumPipe,
  Post,
  Put,
  Query,
} from '@nestjs/common';
import { JobScheduler, RatchetLimits, RecurringScheduler } from 'nestjs-ratchet';
import { CountEdit, EmailConfirmed, ExportNotes, ExportSlots, IndexNote, Onboard } from './saas.jobs.js';
import { TenantData } from './tenant-data.js';

const PLANS = { free: 'free', pro: 'pro' };

@Controller()
export class SaasController {
  constructor(
    private readonly data: TenantData,
    private readonly scheduler: JobScheduler,
    private readonly recurring: RecurringScheduler,
    private readonly limits: RatchetLimits,
  ) {}

  /** The account, its limit, its schedule and its onboarding are committed together. */
  @Post('account')
  @Transactional()
  async signUp(@Body('plan', new ParseEnumPipe(PLANS)) plan: string, @Body('email') email: string) {
    const { tenant } = this.data;
    await this.data.createAccount(plan);
    if (plan === PLANS.pro) await this.limits.set(ExportSlots, { concurrency: 5 }, { tenant });
    // All tenants share the ids of schedules.
    await this.recurring.create({
      id: `backup:${tenant}`,
      expression: plan === PLANS.pro ? '@daily' : '@weekly',
      job: ExportNotes,
    });
    await this.scheduler.enqueue(Onboard, { email });
  }

  @Post('account/confirmation')
  async confirm() {
    await this.scheduler.signal(EmailConfirmed, undefined, { key: 'owner' });
  }

  @Get('account')
  async account() {
    const account = await this.data.account();
    if (!account) throw new NotFoundException();
    const { concurrency } = await this.limits.get(ExportSlots, { tenant: this.data.tenant });
    return { ...account, exportSlots: concurrency };
  }

  /** The reply says what is left, such as a job that is still running. The client then repeats the call. */
  @Delete('account')
  async leave() {
    await this.data.deleteAccount();
    return this.scheduler.removeTenant(this.data.tenant);
  }

  @Put('notes/:id')
  @Transactional()
  async saveNote(@Param('id') id: string, @Body('text') text: string) {
    await this.data.saveNote(id, text);
    await this.scheduler.enqueue(IndexNote, { id });
    await this.scheduler.enqueue(CountEdit);
  }

  @Get('notes')
  search(@Query('q') words: string) {
    return this.data.search(words);
  }

  @Post('exports')
  async startExport() {
    const { id } = await this.scheduler.enqueue(ExportNotes);
    return { id };
  }

  @Get('exports')
  async listExports() {
    const { jobs } = await this.scheduler.find({ name: ExportNotes });
    return jobs.map(({ id, status }) => ({ id, status }));
  }

  @Get('exports/:id')
  async readExport(@Param('id') id: string) {
    const job = await this.scheduler.get(id);
    if (job?.name !== ExportNotes.name) throw new NotFoundException();
    return { status: job.status, notes: job.result };
  }
}
