import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, type NewRecurringSchedule, RecurringScheduler } from 'nestjs-ratchet';
import { ListKit } from '../../../support/testing/app.js';

const Ping = defineJob('ping');
const kit = new ListKit();
let recurring: RecurringScheduler;

beforeAll(async () => {
  const { app } = await kit.boot([]);
  recurring = app.get(RecurringScheduler);
});
afterAll(() => kit.close());

const refused = (message: string | RegExp, code = 'INVALID_RECURRING_OPTION') => ({
  code,
  message: typeof message === 'string' ? expect.stringContaining(message) : expect.stringMatching(message),
});
const create = (given: unknown): Promise<unknown> => recurring.create(given as NewRecurringSchedule);
const RIGHT = { id: 'a', expression: '@daily', job: Ping };

function trap(): object {
  return new Proxy(
    {},
    {
      ownKeys: () => {
        throw new Error('trap');
      },
      get: () => {
        throw new Error('trap');
      },
    },
  );
}

describe('RecurringScheduler.create', () => {
  it.each<[string, unknown, string | RegExp]>([
    ['undefined', undefined, /create: schedule must be an object with .*, but it is undefined/],
    ['a string', 'a', /create: schedule must be .*, but it is the string "a"/],
    ['a missing id', { ...RIGHT, id: undefined }, /create: id must be .*, but it is undefined/],
    [
      'an id that is too long',
      { ...RIGHT, id: 'x'.repeat(201) },
      /create\("x+…?"?\): id must be .*, but it is the string "xxx/,
    ],
    ['an id with NUL', { ...RIGHT, id: 'a\0' }, /id must be .*, but it is the string "a\\u0000"/],
    [
      'an unknown key',
      { ...RIGHT, misfir: 'skip' },
      'create("a"): misfir is not a known key. Did you mean misfire?',
    ],
    ['a scope', { ...RIGHT, scope: 'node' }, 'create("a"): scope is not a known key'],
    [
      'a missing expression',
      { ...RIGHT, expression: undefined },
      'expression is required unless every is given. Pass either expression or every.',
    ],
    ['both expression and every', { ...RIGHT, every: '1h' }, 'every "1h" cannot be combined with expression'],
    [
      'a missing job',
      { ...RIGHT, job: undefined },
      'job must be a job definition returned by defineJob(), but it is undefined',
    ],
    [
      'a job name instead of a definition',
      { ...RIGHT, job: 'ping' },
      /job must be .*, but it is the string "ping"/,
    ],
    [
      'an empty business key',
      { ...RIGHT, businessKey: '' },
      /businessKey must be .*, but it is an empty string/,
    ],
    [
      'an unknown ifExists',
      { ...RIGHT, ifExists: 'update' },
      `ifExists must be 'reject', 'keep' or 'replace', but it is the string "update"`,
    ],
    [
      'a catchUp of 0',
      { ...RIGHT, misfire: { catchUp: 0 } },
      /misfire\.catchUp must be .*, but it is the number 0/,
    ],
    ['a proxy that throws', trap(), 'reading it threw an error: trap'],
    ['a proxy that throws as backoff', { ...RIGHT, backoff: trap() }, 'reading it threw an error: trap'],
  ])('rejects %s', async (_, given, message) => {
    await expect(create(given)).rejects.toMatchObject(refused(message));
  });

  it('rejects a jitter that is as long as the interval', async () => {
    const given = { ...RIGHT, expression: undefined, every: '15s' };
    await expect(create({ ...given, jitter: '15s' })).rejects.toMatchObject(
      refused(
        'create("a"): jitter must be a duration shorter than the interval of 15s (15000 ms), but it is the number 15000',
      ),
    );
  });

  it('rejects an invalid expression, interval or time zone, and names the schedule id', async () => {
    await expect(create({ ...RIGHT, expression: '0 0 31 2 *' })).rejects.toMatchObject(
      refused('create("a"): "0 0 31 2 *"', 'RECURRING_BAD_EXPRESSION'),
    );
    await expect(create({ ...RIGHT, expression: undefined, every: '1 month' })).rejects.toMatchObject(
      refused('create("a")', 'RECURRING_BAD_EXPRESSION'),
    );
    await expect(create({ ...RIGHT, timeZone: 'Mars/Base' })).rejects.toMatchObject(
      refused('create("a"): "Mars/Base"', 'RECURRING_BAD_TIME_ZONE'),
    );
  });
});

describe('the arguments of the other RecurringScheduler methods', () => {
  it.each<[string, () => Promise<unknown>, string | RegExp]>([
    [
      'update with a new id',
      () => recurring.update('a', { id: 'b' } as never),
      'update("a"): id is not a known key',
    ],
    [
      'update without a patch',
      () => recurring.update('a', undefined as never),
      /update\("a"\): patch must be .*, but it is undefined/,
    ],
    [
      'update with null as expression',
      () => recurring.update('a', { expression: null as never }),
      /update\("a"\): expression must be a cron expression.*, but it is null/,
    ],
    [
      'update with a number as id',
      () => recurring.update(7 as never, {}),
      /update: id must be .*, but it is the number 7/,
    ],
    [
      'pause without an id',
      () => recurring.pause(undefined as never),
      /pause: id must be .*, but it is undefined/,
    ],
    [
      'resume with an empty id',
      () => recurring.resume(''),
      /resume: id must be .*, but it is an empty string/,
    ],
    [
      'trigger with an unknown overlap policy',
      () => recurring.trigger('a', { overlap: 'run' as never }),
      `trigger("a"): overlap must be 'skip', 'queue' or 'allow', but it is the string "run"`,
    ],
    [
      'trigger with a misspelt option',
      () => recurring.trigger('a', { paylod: 1 } as never),
      'paylod is not a known key. Did you mean payload?',
    ],
    [
      'delete with an object as id',
      () => recurring.delete({} as never),
      /delete: id must be .*, but it is \{\}/,
    ],
    [
      'cancelRecurringJobByBusinessKey without a key',
      () => recurring.cancelRecurringJobByBusinessKey(undefined as never),
      /cancelRecurringJobByBusinessKey: businessKey must be .*, but it is undefined/,
    ],
    [
      'cancelRecurringJobsByTag with a tag that is too long',
      () => recurring.cancelRecurringJobsByTag('x'.repeat(101)),
      /tag must be .*, but it is the string "xxx/,
    ],
    ['get with null as id', () => recurring.get(null as never), /get: id must be .*, but it is null/],
    [
      'list with limit 0',
      () => recurring.list({ limit: 0 }),
      'list: limit must be an integer from 1 to 1000, but it is the number 0',
    ],
    [
      'list with a misspelt option',
      () => recurring.list({ origins: 'api' } as never),
      'origins is not a known key. Did you mean origin?',
    ],
    [
      'list with an unknown origin',
      () => recurring.list({ origin: 'code' as never }),
      `origin must be 'annotation' or 'api', but it is the string "code"`,
    ],
    [
      'preview with a count above 1000',
      () => recurring.preview('@daily', { count: 1_001 }),
      /preview: count must be .*, but it is the number 1001/,
    ],
    [
      'preview from an invalid Date',
      () => recurring.preview('@daily', { from: new Date('x') }),
      /preview: from must be .*, but it is Invalid Date/,
    ],
    [
      'occurrences with a string as since',
      () => recurring.occurrences('a', { since: '2026' as never }),
      /occurrences\("a"\): since must be .*, but it is the string "2026"/,
    ],
  ])('%s is rejected', async (_, call, message) => {
    await expect(call()).rejects.toMatchObject(refused(message));
  });

  it('listAll throws at the call, before the iteration starts', () => {
    expect(() => recurring.listAll({ limit: 5 } as never)).toThrow(expect.objectContaining(refused('limit')));
  });

  it('preview names itself in the error for an invalid expression', async () => {
    await expect(recurring.preview('nonsense')).rejects.toMatchObject(
      refused('preview: "nonsense"', 'RECURRING_BAD_EXPRESSION'),
    );
  });
});
