/** Tests `fromCls` in apps that have loaded another copy of nestjs-cls and its plugin than Ratchet. test/fixtures/peers has installed apps. */
import { createRequire } from 'node:module';
import { describe, expect, it } from '@jest/globals';
import * as importedPlugin from '@nestjs-cls/transactional';
import { type ExecutionContext, Injectable, UseGuards } from '@nestjs/common';
import * as importedCls from 'nestjs-cls';
import { defineJob, Job } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { HandlerApps } from '../../support/handler-app.js';

const require = createRequire(import.meta.url);
const requiredCls = require('nestjs-cls') as typeof importedCls;
const requiredPlugin = require('@nestjs-cls/transactional') as typeof importedPlugin;
const Read = defineJob('read', { maxRetries: 0 });
const apps = new HandlerApps();

function pluginOf({ ClsPluginTransactional }: typeof importedPlugin, name: string) {
  const optionsFactory = () => ({
    wrapWithTransaction: (_: unknown, work: () => Promise<unknown>, setTx: (tx: string) => void) => {
      setTx(`transaction of ${name}`);
      return work();
    },
    getFallbackInstance: () => `client of ${name}`,
  });
  return new ClsPluginTransactional({ adapter: { connection: {}, optionsFactory } });
}

describe('the option transaction of fromCls', () => {
  async function boot(...plugins: importedCls.ClsPlugin[]) {
    const options = fromCls();
    const imports = [importedCls.ClsModule.forRoot({ global: true, plugins })];
    const { app } = await apps.boot({}, { ...options, worker: false }, { imports });
    return { app, find: (): Promise<unknown> => Promise.resolve(options.transaction?.()) };
  }

  it('finds the host of its own app, after another app has booted', async () => {
    const booted = [
      await boot(pluginOf(requiredPlugin, 'first')),
      await boot(pluginOf(requiredPlugin, 'second')),
      await boot(pluginOf(importedPlugin, 'third')),
      await boot(),
    ];
    expect(await Promise.all(booted.map(({ find }) => find()))).toEqual([
      'client of first',
      'client of second',
      'client of third',
      undefined,
    ]);
  });

  it('finds the transactions of both copies of the plugin in one app', async () => {
    const { app, find } = await boot(pluginOf(importedPlugin, 'import'), pluginOf(requiredPlugin, 'require'));
    expect(await app.get(importedPlugin.TransactionHost).withTransaction(find)).toBe('transaction of import');
    expect(await app.get(requiredPlugin.TransactionHost).withTransaction(find)).toBe(
      'transaction of require',
    );
  });
});

describe('a job with a subclass of ClsGuard from the CommonJS build', () => {
  const cls = requiredCls.ClsServiceManager.getClsService<{ tenantId: string }>();

  async function run(guard: typeof importedCls.ClsGuard): Promise<unknown> {
    @UseGuards(guard)
    class Jobs {
      @Job(Read)
      read(): string {
        return cls.get('tenantId');
      }
    }
    const { scheduler } = await apps.boot({}, fromCls({ tenant: 'tenantId' }), {
      imports: [requiredCls.ClsModule.forRoot({ global: true })],
      providers: [Jobs],
    });
    return (await cls.runWith({ tenantId: 'north' }, () => scheduler.enqueue(Read))).result();
  }

  it('keeps its tenant', async () => {
    @Injectable()
    class Renamed extends requiredCls.ClsGuard {}
    expect(await run(Renamed)).toBe('north');
  });

  it('is still refused by the code of that subclass', async () => {
    @Injectable()
    class Refusing extends requiredCls.ClsGuard {
      override canActivate(_: ExecutionContext): Promise<boolean> {
        return Promise.reject(new Error('Not allowed.'));
      }
    }
    await expect(run(Refusing)).rejects.toThrow('Not allowed.');
  });
});
