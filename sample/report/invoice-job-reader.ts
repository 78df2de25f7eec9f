import { Injectable } from '@nestjs/common';
import { DataSource } from 'typeorm';
import { BuildInvoice, type BuiltInvoice } from '../invoices/invoice.jobs.js';
import { ENGINE_SCHEMA } from '../schemas.js';

/** An invoice job in any status, including finished jobs and jobs in the dead letter. */
export interface InvoiceJob {
  readonly id: string;
  readonly orderNumber: string;
  readonly status: 'pending' | 'running' | 'paused' | 'succeeded' | 'failed' | 'canceled';
  readonly failures: number;
  readonly error: string | null;
  readonly result: BuiltInvoice | null;
}

/** Reads Ratchet's views with plain SQL. The views are in the app's own database. */
@Injectable()
export class InvoiceJobReader {
  constructor(private readonly dataSource: DataSource) {}

  async jobs(): Promise<InvoiceJob[]> {
    return this.dataSource.query<InvoiceJob[]>(
      `select id, payload->>'orderNumber' as "orderNumber", status, failures, error, result
         from ${ENGINE_SCHEMA}.jobs where name = $1 order by id`,
      [BuildInvoice.name],
    );
  }

  /** Counts the executions by outcome: succeeded, retried, failed, crashed or released. */
  async executions(): Promise<ReadonlyMap<string, number>> {
    const rows = await this.dataSource.query<{ outcome: string; count: number }[]>(
      `select e.outcome, count(*)::int as count
         from ${ENGINE_SCHEMA}.executions e join ${ENGINE_SCHEMA}.jobs j on j.id = e.job_id
        where j.name = $1 group by e.outcome`,
      [BuildInvoice.name],
    );
    return new Map(rows.map((row) => [row.outcome, row.count]));
  }
}
