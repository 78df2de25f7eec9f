/**
 * An app with health, metrics and the dashboard. The database of the instance `away` refuses all connections, and the
 * database of the instance `mute` accepts them and never replies.
 */
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { RatchetInstances, RatchetModule } from 'nestjs-ratchet';
import { type DashboardGuardFunction, RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { RatchetHealthModule } from 'nestjs-ratchet/health';
import { RatchetMetricsModule, type RatchetMetricsOptions } from 'nestjs-ratchet/metrics';
import { createMigratedDatabase } from './migrated-database.js';
import { createTcpProxy } from './tcp-proxy.js';

export async function openInstancesApp(
  names: readonly string[],
  guard: DashboardGuardFunction,
  metrics: RatchetMetricsOptions = {},
) {
  const links = await Promise.all(
    names.map(async (name) => {
      const database = await createMigratedDatabase();
      const proxy = await createTcpProxy(database.url);
      proxy.refuse(name === 'away');
      if (name === 'mute') proxy.freeze();
      return { name, database, proxy };
    }),
  );
  @Module({
    imports: [
      ...links.map(({ name, proxy }) =>
        RatchetModule.forRoot({
          ...(name !== 'default' && { name }),
          connection: proxy.url,
          drainTimeout: '1s',
        }),
      ),
      RatchetHealthModule,
      RatchetMetricsModule.forRoot({ prometheus: { port: 0 }, ...metrics }),
      RatchetDashboardModule.forRoot({ guard }),
    ],
  })
  class App {}
  const app = await NestFactory.create(App, {
    logger: false,
    abortOnError: false,
    forceCloseConnections: true,
  });
  await app.listen(0, '127.0.0.1');
  return {
    app,
    url: `${await app.getUrl()}/ratchet`,
    instances: app.get(RatchetInstances),
    proxyOf: (name: string) => links.find((link) => link.name === name)!.proxy,
    async close() {
      await app.close();
      for (const { proxy, database } of links) {
        await proxy.close();
        await database.drop();
      }
    },
  };
}
