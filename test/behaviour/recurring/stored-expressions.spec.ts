import { describe, expect, it } from '@jest/globals';
import { defineJob, Job, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { scheduleSpec } from './schedule-fixture.js';

const apps = new HandlerApps();
const Work = defineJob('work');
/** Release 0.4.0 accepted this expression, and read it as Tuesday and Saturday. */
const MISTAKE = '0 9 * * TUE/THU';
const REFUSAL = { code: 'RECURRING_BAD_EXPRESSION', message: expect.stringContaining('"TUE,THU"') };
const TUESDAY_OR_SATURDAY = /^(Tue|Sat), .* 09:00:00 GMT$/;

class Jobs {
  runs = 0;
  @Job(Work)
  work(): void {
    this.runs += 1;
  }
}

/** Stores the schedule as release 0.4.0 did, and then starts a node. */
async function bootWithStored(nextAt: Date, timing: object = { expression: MISTAKE }) {
  const { app: client } = await apps.boot({}, { worker: false }, { providers: [Jobs] });
  const spec = scheduleSpec({ id: 'digest', ...timing, origin: 'api', owner: undefined });
  await connectionOf(client).schedules.write([{ spec, revision: undefined, anchor: nextAt, nextAt }]);
  const { app } = await apps.boot({}, {}, { providers: [Jobs] });
  return { jobs: app.get(Jobs), recurring: app.get(RecurringScheduler) };
}

describe('a stored schedule whose expression would be rejected as new input', () => {
  it('fires on the days on which it fired before', async () => {
    const { jobs, recurring } = await bootWithStored(new Date(nowMs() - 8 * 86_400_000));
    await until(() => jobs.runs === 1);
    const occurrences = await recurring.occurrences('digest');
    expect(occurrences[0]?.scheduledFor.toUTCString()).toMatch(TUESDAY_OR_SATURDAY);
  });

  it('can be paused, resumed, listed and changed in other fields', async () => {
    const { recurring } = await bootWithStored(new Date('2099-01-03T09:00Z'));
    expect(await recurring.pause('digest')).toBe(true);
    expect(await recurring.resume('digest')).toBe(true);
    await recurring.update('digest', { jitter: '1s' });
    await recurring.update('digest', { timeZone: 'Etc/GMT' });
    await recurring.update('digest', { expression: MISTAKE, name: 'Digest' });
    const { schedules } = await recurring.list();
    expect(schedules).toMatchObject([{ expression: MISTAKE, name: 'Digest', timeZone: 'Etc/GMT' }]);
    expect(schedules[0]?.nextOccurrence?.toUTCString()).toMatch(TUESDAY_OR_SATURDAY);
  });

  it('does not make that expression valid for other calls', async () => {
    const { recurring } = await bootWithStored(new Date('2099-01-03T09:00Z'));
    await recurring.get('digest');
    await expect(recurring.create({ id: 'other', expression: MISTAKE, job: Work })).rejects.toMatchObject(
      REFUSAL,
    );
    await expect(recurring.update('digest', { expression: '0 8 * * TUE/THU' })).rejects.toMatchObject(
      REFUSAL,
    );
    await expect(recurring.preview(MISTAKE)).rejects.toMatchObject(REFUSAL);
    expect(() => {
      class Declared {
        @Recurring(MISTAKE)
        digest(): void {}
      }
      return Declared;
    }).toThrow('RECURRING_BAD_EXPRESSION: Declared.digest');
  });
});

describe('a stored schedule in the zone EST, which would be rejected as new input', () => {
  const timing = { expression: '0 9 * * *', timeZone: 'EST' };

  it('fires at the times at which it fired before, and can be changed', async () => {
    const { jobs, recurring } = await bootWithStored(new Date(nowMs() - 2 * 86_400_000), timing);
    await until(() => jobs.runs >= 1);
    await recurring.update('digest', { expression: '0 8 * * *' });
    await recurring.update('digest', { timeZone: 'EST', name: 'Digest' });
    expect((await recurring.get('digest'))?.nextOccurrence?.getUTCHours()).toBe(13);
  });

  it('does not make that zone valid for other calls', async () => {
    const { recurring } = await bootWithStored(new Date('2099-01-03T14:00Z'), timing);
    const refusal = { code: 'RECURRING_BAD_TIME_ZONE', message: expect.stringContaining('Use "America/') };
    await recurring.get('digest');
    await expect(recurring.create({ id: 'other', ...timing, job: Work })).rejects.toMatchObject(refusal);
    await expect(recurring.update('digest', { timeZone: 'MST' })).rejects.toMatchObject(refusal);
  });
});
