import { Injectable } from '@nestjs/common';
import { InjectRepository } from '@nestjs/typeorm';
import { JobScheduler } from 'nestjs-ratchet';
import { Repository } from 'typeorm';
import { InvoiceJobReader } from '../report/invoice-job-reader.js';
import { Progress } from '../report/progress.js';
import { Terminal } from '../report/terminal.js';
import { OrderDesk } from './order-desk.js';
import { OrderImport } from './order-import.js';
import { Order } from './order.entity.js';

/** The sample's main flow: import the orders, build the invoices, fix the invalid orders, and redrive their jobs. */
@Injectable()
export class OrderDay {
  constructor(
    @InjectRepository(Order) private readonly orders: Repository<Order>,
    private readonly orderImport: OrderImport,
    private readonly desk: OrderDesk,
    private readonly scheduler: JobScheduler,
    private readonly reader: InvoiceJobReader,
    private readonly progress: Progress,
    private readonly terminal: Terminal,
  ) {}

  /** Each step reads from the database what is left to do, so the sample continues where it stopped after a kill. */
  async run(stop: AbortSignal): Promise<void> {
    const done = (await this.reader.jobs()).filter((job) => job.status === 'succeeded').length;
    const { orders, created } = await this.orderImport.run();
    this.terminal.line(
      `${orders} orders in the file, ${created} of them new. Each order has one job that builds its invoice.`,
    );
    const jobs = await this.reader.jobs();
    if (done === jobs.length) {
      this.terminal.line('Everything is already done. To start over: npm start -- --reset');
      return;
    }
    if (done > 0) this.terminal.line(`${done} invoices were already built in earlier runs.`);
    await this.progress.watch(stop);
    if (!stop.aborted && (await this.#redriveDeadLetters()) > 0) await this.progress.watch(stop);
  }

  async #redriveDeadLetters(): Promise<number> {
    const dead = (await this.reader.jobs()).filter((job) => job.status === 'failed');
    for (const job of dead) {
      const order = await this.orders.findOneByOrFail({ number: job.orderNumber });
      const isFixed = await this.desk.fix(order);
      await this.scheduler.redrive(job.id);
      this.terminal.line(`  order ${order.number}: ${isFixed ? 'fixed, ' : ''}redriven from the dead letter`);
    }
    return dead.length;
  }
}
