import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { DatabaseKit } from '../../support/testing/app.js';
import { connectionOf } from '../../support/handler-app.js';

describe('a store without features', () => {
  const kit = new DatabaseKit();
  beforeAll(() => kit.open());
  afterAll(() => kit.close());

  it('rejects an errorGroup filter when the store does not support it', async () => {
    const { app, scheduler } = await kit.boot([]);
    Reflect.deleteProperty(connectionOf(app).jobs, 'features');
    const filter = { errorGroup: 'a'.repeat(16) };
    await expect(scheduler.redrive(filter)).rejects.toThrow('does not group errors');
    await expect(scheduler.find(filter)).rejects.toThrow('does not group errors');
  });
});
