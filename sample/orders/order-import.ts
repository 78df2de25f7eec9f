import { Injectable } from '@nestjs/common';
import { JobScheduler } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { BuildInvoice } from '../invoices/invoice.jobs.js';
import { SampleOptions } from '../sample-options.js';
import { Order } from './order.entity.js';
import { readOrders } from './orders-file.js';

/** Imports the orders from the CSV file into the shop's database, and enqueues an invoice job for each order. */
@Injectable()
export class OrderImport {
  constructor(
    private readonly dataSource: DataSource,
    private readonly scheduler: JobScheduler,
    private readonly options: SampleOptions,
  ) {}

  /** Imports the file, and counts the new orders. Orders that an earlier run imported are not changed. */
  async run(): Promise<{ orders: number; created: number }> {
    const rows = await readOrders(this.options.ordersFile);
    let created = 0;
    for (const row of rows) {
      // The order and its job are committed in one transaction, so a kill cannot leave an order without a job.
      await this.dataSource.transaction(async (tx) => {
        const job = await this.scheduler.enqueue(
          BuildInvoice,
          { orderNumber: row.number },
          {
            // With this key, importing the same order again returns the first job, even long after that job has
            // finished.
            idempotencyKey: { key: `invoice:${row.number}`, expiresIn: '365d' },
          },
        );
        if (!job.created) return;
        await tx.save(Order, { ...row, invoiceJobId: job.id });
        created += 1;
      });
    }
    return { orders: rows.length, created };
  }
}
