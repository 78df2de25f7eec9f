import { afterEach, expect, it } from '@jest/globals';
import { JobScheduler, RatchetEvents } from 'nestjs-ratchet';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { Apps } from '../../support/module/app.js';

const apps = new Apps();
afterEach(() => apps.closeAll());

it('without PostgreSQL, an operator can cancel a job, and actions() lists that action', async () => {
  const app = await apps.boot({ imports: [RatchetTestingModule.forRoot()] });
  const operator = app.get(Operator);
  const acted = new Promise((resolve) => app.get(RatchetEvents).on('operator.acted', resolve));
  const { id } = await app.get(JobScheduler).enqueueNamed('any');

  expect(await operator.act({ kind: 'cancel', id }, { actor: 'ann', via: 'dashboard' })).toMatchObject({
    changed: 1,
  });
  expect(await acted).toMatchObject({ actor: 'ann', kind: 'cancel' });
  expect(await operator.actions()).toMatchObject([{ actor: 'ann', kind: 'cancel' }]);
});
