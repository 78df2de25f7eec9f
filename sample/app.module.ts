import { Module, type DynamicModule } from '@nestjs/common';
import { TypeOrmModule } from '@nestjs/typeorm';
import { RatchetModule } from 'nestjs-ratchet';
import { coordinatorByUrl } from './coordinator/by-url.js';
import { InvoiceFiles } from './invoices/invoice-files.js';
import { InvoiceHandler } from './invoices/invoice.handler.js';
import { TaxService } from './invoices/tax-service.js';
import { OrderDay } from './orders/order-day.js';
import { OrderDesk } from './orders/order-desk.js';
import { OrderImport } from './orders/order-import.js';
import { Order } from './orders/order.entity.js';
import { InvoiceJobReader } from './report/invoice-job-reader.js';
import { Progress } from './report/progress.js';
import { Summary } from './report/summary.js';
import { Terminal } from './report/terminal.js';
import { SampleOptions } from './sample-options.js';
import { ENGINE_SCHEMA } from './schemas.js';
import { Trade } from './trade/trade.js';

@Module({})
export class AppModule {
  static for(databaseUrl: string, options: SampleOptions): DynamicModule {
    return {
      module: AppModule,
      imports: [
        TypeOrmModule.forRoot({ type: 'postgres', url: databaseUrl, entities: [Order], synchronize: true }),
        TypeOrmModule.forFeature([Order]),
        RatchetModule.forRoot({
          dataSource: 'default',
          schema: ENGINE_SCHEMA,
          coordinator: coordinatorByUrl(),
          // With a fixed node id, the jobs that were running when this process was killed run again right after a
          // restart.
          nodeId: 'sample',
          concurrency: 5,
          // Store the log lines of jobs, so that the dashboard can show them.
          keepLogs: true,
          // The sample invites you to kill it. With the default, a job that was running during several kills would fail
          // permanently.
          maxCrashRedeliveries: 100,
          // Keep finished jobs for a long time, because the summary table is read from the history.
          retention: { history: '365d', executions: '365d', deadLetter: '365d' },
        }),
      ],
      providers: [
        { provide: SampleOptions, useValue: options },
        OrderDay,
        OrderDesk,
        OrderImport,
        InvoiceHandler,
        InvoiceFiles,
        TaxService,
        InvoiceJobReader,
        Progress,
        Summary,
        Terminal,
        ...(options.stay ? [Trade] : []),
      ],
    };
  }
}
