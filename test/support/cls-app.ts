/** Boots an app whose `@Transactional()` methods and Ratchet share one client, as `fromCls` sets them up. */
import { ClsPluginTransactional, TransactionHost } from '@nestjs-cls/transactional';
import { Global, Module, type Provider } from '@nestjs/common';
import { ClsModule } from 'nestjs-cls';
import { fromCls } from 'nestjs-ratchet/cls';
import { type HandlerApps, type Options } from './handler-app.js';
import { type AppOrm } from './stores/store-entry.js';

export function bootWithCls(
  apps: HandlerApps,
  orm: AppOrm,
  handlers: Parameters<HandlerApps['boot']>[0],
  options: Options = {},
  providers: Provider[] = [],
): ReturnType<HandlerApps['boot']> {
  @Global()
  @Module({ providers: [orm.client], exports: [orm.client.provide] })
  class DatabaseModule {}
  const plugins = [new ClsPluginTransactional({ adapter: orm.clsAdapter })];
  return apps.boot(
    handlers,
    { store: undefined, ...orm.options, ...fromCls(), ...options },
    { imports: [DatabaseModule, ClsModule.forRoot({ global: true, plugins })], providers },
  );
}

/** Returns `txHost.tx`. */
export const currentTransaction = (): never => TransactionHost.getInstance().tx;
