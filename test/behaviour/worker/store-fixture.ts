/** The store of a spec file. It is empty at the start of each test. */
import { afterAll, afterEach, beforeEach } from '@jest/globals';
import { type BucketView } from '../../../lib/store/buckets/bucket-store.js';
import { createTestStore, type TestStore } from '../../support/test-store.js';
import { OtherProcess } from './other-process.js';

/** The node id under which `other` is connected. */
export const OTHER_PROCESS = 'other-process';

/** Registers its own hooks. */
export class StoreFixture {
  testStore!: TestStore;
  other!: OtherProcess;
  #isOpen = false;
  readonly #cleanups: (() => Promise<unknown>)[] = [];

  constructor() {
    beforeEach(async () => {
      if (this.#isOpen) return;
      this.testStore = await createTestStore();
      this.other = new OtherProcess(await this.testStore.open({ nodeId: OTHER_PROCESS }));
      this.#isOpen = true;
    });
    afterEach(async () => {
      await Promise.all(this.#cleanups.splice(0).map((cleanup) => cleanup()));
      await (this.testStore.clear ? this.testStore.clear() : this.#drop());
    });
    afterAll(() => this.#drop());
  }

  /** Runs `cleanup` after the test, before the store is emptied. */
  afterTest(cleanup: () => Promise<unknown>): void {
    this.#cleanups.push(cleanup);
  }

  /** Takes the matching buckets from their owners, which are not told. Returns the ids of the buckets. */
  async loseBuckets(accept: (bucket: BucketView) => boolean = () => true): Promise<string[]> {
    const ids = (await this.other.buckets()).filter(accept).map(({ id }) => id);
    await this.testStore.loseBuckets(ids);
    return ids;
  }

  async #drop(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    await this.testStore.drop();
  }
}
