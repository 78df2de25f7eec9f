import { runInNewContext } from 'node:vm';
import { describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type FindOptions, type JobFilter } from '../../../lib/jobs/job-filter.js';
import { ACTS_ON, type JobAction } from '../../../lib/jobs/job-status.js';
import { type JobQuery, type PageRequest } from '../../../lib/store/jobs/job-control.js';
import { listScheduler } from './support.js';

const Note = defineJob<{ text: string }>('note');
const ID = '0199f1f0-0000-7000-8000-00000000000a';
const DAY = new Date('2026-11-30T00:00:00Z');
const NEXT = new Date('2026-12-01T00:00:00Z');

/** What the store is asked for. */
function asked() {
  const queries: JobQuery[] = [];
  const pages: PageRequest[] = [];
  const { scheduler } = listScheduler({
    store: {
      find: async (query, page) => (queries.push(query), pages.push(page), { jobs: [], more: false }),
      count: async (query) => (queries.push(query), 7),
      countControllable: async (_, query) => (queries.push(query), 8),
      control: async (_, query) => (queries.push(query), { matched: 0, changed: [], next: undefined }),
    },
  });
  return { scheduler, queries, pages };
}

describe('a job filter', () => {
  it.each<[string, JobFilter, JobQuery]>([
    ['nothing', {}, {}],
    ['one id, in any case', { id: ID.toUpperCase() }, { ids: [ID] }],
    ['ids, once each', { id: [ID, ID.toUpperCase()] }, { ids: [ID] }],
    ['statuses', { status: ['failed', 'running'] }, { statuses: ['failed', 'running'] }],
    ['a name', { name: 'note' }, { names: ['note'] }],
    ['definitions and names', { name: [Note, 'note', 'x#failed'] }, { names: ['note', 'x#failed'] }],
    [
      'lane, priority, keys',
      { lane: 'a', priority: ['high', 'lowest'], businessKey: ['k', 'l'] },
      { lanes: ['a'], priorities: [3, 0], businessKeys: ['k', 'l'] },
    ],
    ['a tag, all tags', { tag: ['a', 'b'] }, { tags: ['a', 'b'] }],
    ['a parent', { parentId: ID.toUpperCase() }, { parentId: ID }],
    [
      'times',
      { created: { from: DAY }, scheduled: { until: DAY }, ended: { from: DAY, until: NEXT } },
      { created: { from: DAY }, scheduled: { until: DAY }, ended: { from: DAY, until: NEXT } },
    ],
    ['undefined', { status: undefined, created: { from: undefined }, ended: undefined }, {}],
  ])('is converted to a store query: %s', async (_, filter, query) => {
    const { scheduler, queries } = asked();
    await scheduler.find(filter);
    await expect(scheduler.count(filter)).resolves.toBe(7);
    expect(queries).toEqual([query, query]);
  });

  it('accepts a Date from another realm, and copies it at the call', async () => {
    const { scheduler, queries } = asked();
    const from = runInNewContext('new Date(5e12)') as Date;
    const counting = scheduler.count({ created: { from } });
    from.setTime(9_000);
    await counting;
    expect(queries).toEqual([{ created: { from: new Date(5e12) } }]);
  });

  const trap = Object.defineProperty({}, 'status', {
    enumerable: true,
    get: () => {
      throw new Error('trap');
    },
  });
  it.each<[string, unknown, string, string | RegExp]>([
    ['a misspelt key', { stauts: 'failed' }, 'stauts', 'is not a known key. Did you mean status?'],
    [
      'an unknown key',
      { payload: 7 },
      'payload',
      'is not a known key. The known keys are id, status, name, lane, priority, tag, ',
    ],
    ['null', null, 'filter', /must be an object with the keys id, status,.*, but it is null/],
    ['an array', [], 'filter', /must be an object.*, but it is \[\]/],
    ['a string', 'failed', 'filter', /must be an object.*, but it is the string "failed"/],
    [
      'a wrong status',
      { status: 'faild' },
      'status',
      `must be 'pending', 'running', 'paused', 'waiting', 'succeeded', 'failed' or 'canceled', but it is the string "faild". Did you mean 'failed'?`,
    ],
    ['a wrong status in a list', { status: ['failed', 'done'] }, 'status[1]', 'but it is the string "done"'],
    ['null for a status', { status: null }, 'status', 'but it is null'],
    [
      'a number for a priority',
      { priority: 3 },
      'priority',
      "must be 'lowest', 'low', 'normal', 'high' or 'critical', but it is the number 3",
    ],
    [
      'an empty list',
      { status: [] },
      'status',
      'cannot be an empty array. To match any value, leave the key out.',
    ],
    ['an empty list of tags', { tag: [] }, 'tag', 'cannot be an empty array'],
    ['a list that is too long', { id: Array(10_001).fill(ID) }, 'id', 'must have at most 10000 values'],
    ['a hole in a list', { tag: new Array(2) }, 'tag[0]', 'but it is undefined'],
    ['undefined in a list', { lane: ['a', undefined] }, 'lane[1]', 'but it is undefined'],
    ['an invalid id', { id: '42' }, 'id', 'must be a job id (a UUID), but it is the string "42"'],
    ['an invalid id in a list', { id: [ID, 42] }, 'id[1]', 'but it is the number 42'],
    ['a list for parentId', { parentId: [ID] }, 'parentId', 'must be a job id (a UUID), but it is ['],
    [
      'an empty name',
      { name: '' },
      'name',
      'must be a string of 1 to 210 characters, but it is an empty string',
    ],
    ['a class for a name', { name: class Note {} }, 'name', 'but it is [class Note]'],
    [
      'a definition without a name',
      { name: [{ name: 7, version: 1 }] },
      'name[0].name',
      'but it is the number 7',
    ],
    ['NUL in a tag', { tag: 'a\0' }, 'tag', 'without NUL'],
    ['a long key', { businessKey: 'x'.repeat(201) }, 'businessKey', 'a string of 1 to 200'],
    [
      'a string for a time range',
      { created: '2026' },
      'created',
      'must be an object with the keys from and until, but it is the string "2026"',
    ],
    [
      'a Date for a time range',
      { created: DAY },
      'created',
      /must be a time range \{ from, until \}, but it is .*Pass the Date as from or as until/,
    ],
    [
      'a string for the start of a time range',
      { ended: { from: '2026-01-01' } },
      'ended.from',
      /must be a valid Date.*, but it is the string "2026-01-01"/,
    ],
    ['an invalid Date', { ended: { until: new Date('x') } }, 'ended.until', 'but it is Invalid Date'],
    [
      'a Date beyond PostgreSQL',
      { ended: { until: new Date(8.64e15) } },
      'ended.until',
      'between the years 1970 and 9999',
    ],
    [
      'a reversed time range',
      { created: { from: NEXT, until: DAY } },
      'created',
      'whose from is before its until',
    ],
    [
      'an empty time range',
      { created: { from: DAY, until: DAY } },
      'created',
      'whose from is before its until',
    ],
    ['a misspelt key of a time range', { created: { frm: DAY } }, 'created.frm', 'Did you mean from?'],
    ['a getter that throws', trap, 'filter', 'cannot be read, because reading it threw an error: trap'],
  ])('is rejected with its path and the reason: %s', async (_, filter, path, message) => {
    const { scheduler, queries } = asked();
    const expected =
      typeof message === 'string' ? expect.stringContaining(message) : expect.stringMatching(message);
    const refusal = { code: 'INVALID_JOB_FILTER', path, message: expected };
    await expect(scheduler.find(filter as JobFilter)).rejects.toMatchObject({ ...refusal, call: 'find' });
    await expect(scheduler.count(filter as JobFilter)).rejects.toMatchObject({ ...refusal, call: 'count' });
    expect(() => scheduler.findAll(filter as JobFilter)).toThrow(
      expect.objectContaining({ ...refusal, call: 'findAll' }),
    );
    expect(queries).toEqual([]);
  });
});

describe('the page options of find', () => {
  it('have a default limit of 50 jobs', async () => {
    const { scheduler, pages } = asked();
    await expect(scheduler.find()).resolves.toEqual({ jobs: [], cursor: undefined });
    await scheduler.find(undefined, { limit: 1_000, cursor: undefined });
    expect(pages).toEqual([{ limit: 50 }, { limit: 1_000 }]);
  });

  it.each<[string, unknown, string]>([
    ['limit 0', { limit: 0 }, 'options.limit must be an integer from 1 to 1000, but it is the number 0'],
    ['limit 1001', { limit: 1_001 }, 'options.limit must be .*, but it is the number 1001'],
    ['limit NaN', { limit: Number.NaN }, 'options.limit must be .*, but it is the number NaN'],
    ['a string as limit', { limit: '20' }, 'options.limit must be .*, but it is the string "20"'],
    ['a misspelt option', { curser: 'x' }, 'options.curser is not a known key. Did you mean cursor'],
    ['null as options', null, 'options must be .*, but it is null'],
    [
      'an empty cursor',
      { cursor: '' },
      'options.cursor must be a cursor that find.. returned, but it is an empty string',
    ],
    ['an id as cursor', { cursor: ID }, `options.cursor must be .*, but it is the string "${ID}"`],
    ['a truncated cursor', { cursor: 'AQGZ8fAAAHAAgAAAAAAAAA' }, 'options.cursor must be '],
    [
      'a cursor of another format',
      { cursor: Buffer.alloc(17, 2).toString('base64url') },
      'options.cursor must be ',
    ],
    ['a number as cursor', { cursor: 7 }, 'options.cursor must be .*, but it is the number 7'],
  ])('are rejected: %s', async (_, options, message) => {
    const { scheduler, pages } = asked();
    await expect(scheduler.find({}, options as FindOptions)).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      message: expect.stringMatching(`INVALID_JOB_FILTER: find: ${message}`),
    });
    expect(pages).toEqual([]);
  });
});

const ACTIONS = ['cancel', 'pause', 'resume', 'redrive', 'reschedule', 'move'] as const;

describe.each(ACTIONS)('%s by a filter', (action) => {
  const act = (filter: unknown, options?: unknown): Promise<unknown> => {
    const { scheduler } = asked();
    if (action === 'move') return scheduler.move(filter as JobFilter, { lane: 'slow' }, options as never);
    return action === 'reschedule'
      ? scheduler.reschedule(filter as JobFilter, { delay: 0 }, options as never)
      : scheduler[action](filter as JobFilter, options as never);
  };
  const acted: Readonly<Record<JobAction, string>> = {
    cancel: "'pending', 'running', 'paused', 'waiting'",
    pause: "'pending', 'waiting', 'running'",
    resume: "'paused', 'running'",
    redrive: "'failed'",
    reschedule: "'pending', 'waiting', 'paused'",
    move: "'pending', 'waiting', 'paused'",
  };

  it('rejects an empty filter, and says how to select every job', async () => {
    await expect(act({})).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      call: action,
      path: 'filter',
      allowed: `needs at least one condition. To ${action} every job, pass { status: [${acted[action]}] }.`,
    });
  });

  it.each<[string, unknown, string, string]>([
    [
      'an undefined condition beside a defined one',
      { lane: 'mail', name: undefined },
      'name',
      'leave the key out',
    ],
    ['only an undefined condition', { status: undefined }, 'status', 'leave the key out'],
    ['a misspelt key whose value is undefined', { lane: 'mail', tga: undefined }, 'tga', 'Did you mean tag?'],
    [
      'a time range whose only end is undefined',
      { lane: 'mail', created: { until: undefined } },
      'created.until',
      'leave',
    ],
    [
      'a time range with one undefined end',
      { lane: 'mail', scheduled: { from: DAY, until: undefined } },
      'scheduled.until',
      'leave the key out',
    ],
    ['a time range without ends', { lane: 'mail', created: {} }, 'created', 'from, until or both'],
  ])('rejects a filter that would match more jobs than intended: %s', async (_, filter, path, allowed) => {
    for (const options of [undefined, { preview: true }]) {
      await expect(act(filter, options)).rejects.toMatchObject({
        code: 'INVALID_JOB_FILTER',
        call: action,
        path,
        value: path === 'created' ? {} : undefined,
        allowed: expect.stringContaining(allowed),
      });
    }
    const { scheduler } = asked();
    await expect(scheduler.find(filter as JobFilter)).resolves.toMatchObject({ jobs: [] });
  });

  it('accepts the statuses that it applies to, and rejects the others', async () => {
    for (const status of ACTS_ON[action]) {
      // A filter for pending jobs also counts the waiting jobs that it leaves out.
      const waiting = status === 'pending' && { waitingLeftOut: 7 };
      await expect(act({ status })).resolves.toEqual({ matched: 0, changed: 0, aborted: false, ...waiting });
    }
    await expect(act({ status: ['succeeded'] })).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      path: 'status',
      value: 'succeeded',
      allowed: `a status that ${action} applies to (${ACTS_ON[action].join(', ')})`,
    });
  });

  it.each<[string, unknown, string]>([
    ['a string', 'preview', 'options must be .*, but it is the string "preview"'],
    ['null', null, 'options must be .*, but it is null'],
    [
      'a string as preview',
      { preview: 'yes' },
      'options.preview must be true or false, but it is the string "yes"',
    ],
    ['a misspelt preview', { prevew: true }, 'options.prevew is not a known key. Did you mean preview'],
    ['an AbortController as signal', { signal: new AbortController() }, 'options.signal must be '],
    ['an incomplete signal', { signal: { aborted: false } }, 'options.signal must be '],
  ])('rejects invalid options: %s', async (_, options, message) => {
    await expect(act({ tag: 'a' }, options)).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      message: expect.stringMatching(`INVALID_JOB_FILTER: ${action}: ${message}`),
    });
  });

  it('rejects a preview with a plain id, and suggests the filter { id }', async () => {
    await expect(act(uuidv7(), { preview: true })).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      path: 'options',
      allowed: 'cannot be combined with a job id. For a preview, pass the filter { id } instead of the id.',
    });
  });
});

describe('an action on live jobs', () => {
  it('rejects the filter key ended, which redrive accepts', async () => {
    const { scheduler } = asked();
    await expect(scheduler.cancel({ ended: { from: DAY } })).rejects.toMatchObject({
      path: 'ended',
      allowed: expect.stringContaining('cancel, which applies only to jobs that have not ended'),
    });
    await expect(scheduler.redrive({ ended: { from: DAY } })).resolves.toMatchObject({ matched: 0 });
  });
});

describe('JobScheduler.cancel with a tag', () => {
  it('filters by the given tags', async () => {
    const { scheduler, queries } = asked();
    await scheduler.cancel({ tag: 'a' });
    await expect(scheduler.cancel({ tag: ['a', 'b'] }, { preview: true })).resolves.toEqual({ matched: 8 });
    expect(queries).toEqual([{ tags: ['a'] }, { tags: ['a', 'b'] }]);
  });

  it.each([[undefined], [[]], [''], [7]])('rejects %j', async (tag) => {
    const { scheduler } = asked();
    await expect(scheduler.cancel({ tag: tag as never })).rejects.toMatchObject({
      code: 'INVALID_JOB_FILTER',
      call: 'cancel',
    });
  });
});

describe('JobScheduler.reschedule', () => {
  it.each([
    [DAY, { runAt: DAY }],
    ['2h', { delayMs: 7_200_000 }],
  ] as const)('accepts %j without an object around it', async (when, due) => {
    const actions: unknown[] = [];
    const { scheduler } = listScheduler({
      store: {
        control: async (action) => (actions.push(action), { matched: 0, changed: [], next: undefined }),
      },
    });
    await scheduler.reschedule({ tag: 'a' }, when);
    expect(actions).toMatchObject([due]);
  });

  it.each<[string, unknown, string]>([
    [
      'a missing time',
      undefined,
      'when must be an object with the keys delay and runAt, but it is undefined',
    ],
    [
      'neither delay nor runAt',
      {},
      'when must be an object with exactly one of delay and runAt, but it is {}',
    ],
    ['both delay and runAt', { delay: 1, runAt: DAY }, 'when must be .*, but it is { delay: 1'],
    ['an invalid bare Date', new Date('x'), 'when must be a valid Date .*, but it is Invalid Date'],
    ['a timestamp', DAY.getTime(), 'when must be an object with the keys delay and runAt'],
    [
      'a delay with an unknown unit',
      { delay: '5 months' },
      'when.delay must be .*, but it is the string "5 months"',
    ],
    ['a negative delay', { delay: -1 }, 'when.delay must be .*, but it is the number -1'],
    ['an invalid date', { runAt: new Date('x') }, 'when.runAt must be .*, but it is Invalid Date'],
    [
      'a string as runAt',
      { runAt: '2026-12-24' },
      'when.runAt must be .*, but it is the string "2026-12-24"',
    ],
    ['an unknown key', { at: DAY }, 'when.at is not a known key'],
  ])('rejects %s', async (_, when, message) => {
    const { scheduler } = asked();
    for (const target of [uuidv7(), { tag: 'a' }]) {
      await expect(scheduler.reschedule(target as string, when as never)).rejects.toMatchObject({
        code: 'INVALID_JOB_FILTER',
        message: expect.stringMatching(`INVALID_JOB_FILTER: reschedule: ${message}`),
      });
    }
  });
});
