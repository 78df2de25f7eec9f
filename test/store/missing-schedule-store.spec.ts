import { describe, expect, it } from '@jest/globals';
import { PostgresScheduleStore } from '../../lib/stores/postgres/postgres-schedule-store.js';
import { MissingScheduleStore } from '../../lib/store/missing-stores.js';
import { ScheduleStore } from '../../lib/store/schedule-store.js';

describe('MissingScheduleStore', () => {
  it('refuses whatever the port offers, and names the option', async () => {
    const store: object = new MissingScheduleStore();
    expect(store).toBeInstanceOf(ScheduleStore);
    const methods = Object.getOwnPropertyNames(PostgresScheduleStore.prototype).filter(
      (name) => name !== 'constructor',
    );
    expect(methods).toContain('fire');
    for (const method of methods) {
      const call = (store as Record<string, () => Promise<unknown>>)[method]!;
      await expect(call()).rejects.toMatchObject({
        code: 'INVALID_OPTION',
        message: expect.stringContaining('scheduleStore'),
      });
    }
  });
});
