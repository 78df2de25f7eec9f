/** Sets up the app. This is the only place that tells Ratchet where the tenant comes from. */
import type { IncomingMessage } from 'node:http';
import { ClsPluginTransactional } from '@nestjs-cls/transactional';
import { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm';
import { type DynamicModule, Module, UnauthorizedException } from '@nestjs/common';
import { TypeOrmModule } from '@nestjs/typeorm';
import { ClsModule, type ClsService } from 'nestjs-cls';
import { RatchetModule } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { DataSource } from 'typeorm';
import { Mailer } from './mailer.js';
import { SaasController } from './saas.controller.js';
import { SaasHandlers } from './saas.handlers.js';
import { TenantData } from './tenant-data.js';

@Module({ controllers: [SaasController], providers: [SaasHandlers, TenantData, Mailer] })
export class SaasModule {
  static forRoot(url: string): DynamicModule {
    const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource });
    return {
      module: SaasModule,
      imports: [
        TypeOrmModule.forRoot({ type: 'postgres', url }),
        ClsModule.forRoot({
          global: true,
          middleware: { mount: true, generateId: true, setup: authenticate },
          plugins: [new ClsPluginTransactional({ adapter })],
        }),
        RatchetModule.forRoot({
          dataSource: 'default',
          schema: 'saas_jobs',
          ...fromCls({ tenant: 'tenantId' }),
        }),
      ],
    };
  }
}

/** The sample trusts a header. A real app takes the tenant from a verified token or session. */
function authenticate(cls: ClsService, { headers }: IncomingMessage): void {
  if (!headers['x-tenant']) throw new UnauthorizedException('Send the header x-tenant.');
  cls.set('tenantId', headers['x-tenant']);
}
