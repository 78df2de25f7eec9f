/**
 * Loads nestjs-cls and its transactional plugin for a spec. They are CommonJS and `require` Nest, which is made of ES modules.
 * Node allows that, but Jest does only from Node 24.9 on. So this file imports the real Nest and hands it to their `require`.
 */
import { jest } from '@jest/globals';

for (const name of [
  '@nestjs/common',
  '@nestjs/core',
  '@nestjs/core/errors/exceptions/unknown-dependencies.exception',
  '@nestjs/core/injector/injector',
]) {
  const loaded: unknown = await import(name);
  jest.doMock(name, () => loaded);
}

export const { ClsModule, ClsService } = await import('nestjs-cls');
export const { ClsPluginTransactional, Propagation, Transactional, TransactionHost } =
  await import('@nestjs-cls/transactional');
export const { TransactionalAdapterTypeOrm } = await import('@nestjs-cls/transactional-adapter-typeorm');
export const { fromCls } = await import('nestjs-ratchet/cls');
