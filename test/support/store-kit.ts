import { type ModuleMetadata } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import { RatchetModule } from 'nestjs-ratchet';
import { manualRatchet } from 'nestjs-ratchet/testing';
import { type Settings, TestKit } from './testing/app.js';
import { createTestStore, STORE_ENTRY, type TestStore } from './test-store.js';

/** Apps under `manualRatchet`, on the store that `RATCHET_TEST_STORE` names. */
export class StoreKit extends TestKit {
  override readonly name = `manualRatchet (${STORE_ENTRY.name})`;
  testStore!: TestStore;

  override async open(): Promise<void> {
    this.testStore = await createTestStore();
  }

  override async clear(): Promise<void> {
    await super.clear();
    if (this.testStore.clear) return this.testStore.clear();
    await this.testStore.drop();
    await this.open();
  }

  override async close(): Promise<void> {
    await super.clear();
    await this.testStore.drop();
  }

  protected override compile(
    providers: NonNullable<ModuleMetadata['providers']>,
    settings: Settings,
  ): Promise<TestingModule> {
    const ratchet = RatchetModule.forRoot({ store: this.testStore.store, ...settings });
    return manualRatchet(Test.createTestingModule({ imports: [ratchet], providers })).compile();
  }
}
