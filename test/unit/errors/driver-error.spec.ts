import { inspect } from 'node:util';
import { describe, expect, it } from '@jest/globals';
import { StoreError } from 'nestjs-ratchet';
import { ratchetError } from '../../../lib/errors/catalogue.js';
import { toStoreError as fromMongo } from '../../../lib/stores/mongodb/faults.js';
import { toStoreError } from '../../../lib/stores/postgres/connections/classify-fault.js';
import { driverErrorOf } from '../../../lib/stores/postgres/connections/client-statements.js';

const errorWith = (message: string, fields: object = {}): Error => Object.assign(new Error(message), fields);
const printed = (error: unknown): string => inspect(error, { depth: null, showHidden: true });
const causeOf = (cause: unknown): unknown => new StoreError('fatal', 'no', undefined, { cause }).cause;

const REFUSED = 'new row for relation "job" violates check constraint "never"';
const server = () =>
  errorWith(REFUSED, {
    code: '23514',
    severity: 'ERROR',
    constraint: 'never',
    detail: 'Failing row contains (hunter2).',
    where: "unnamed portal parameter $1 = 'hunter2'",
  });

describe('the error of a failed statement', () => {
  it.each<[string, Error]>([
    ['pg', server()],
    ['TypeORM', Object.assign(server(), { parameters: ['hunter2'], driverError: server() })],
    ['Drizzle', errorWith('Failed query: insert\nparams: hunter2', { params: ['hunter2'], cause: server() })],
    ['Sequelize', errorWith(REFUSED, { parameters: ['hunter2'], original: server(), parent: server() })],
    ['Knex', errorWith(`insert into job values ('hunter2 - a') - ${REFUSED}`, { code: '23514' })],
    [
      'MikroORM',
      errorWith(`with a as (select 'hunter2') insert - ${REFUSED}\n - detail: (hunter2)`, { code: '23514' }),
    ],
    [
      'Prisma with its own engine',
      errorWith('Raw query failed. Message: `ERROR: no\nDETAIL: hunter2`', {
        code: 'P2010',
        meta: { code: '23514', message: `ERROR: ${REFUSED}\nDETAIL: Key (payload)=(hunter2) exists.` },
      }),
    ],
  ])('keeps the code and the reason, but no value, if it comes from %s', (_, thrown) => {
    const error = toStoreError(driverErrorOf(thrown));
    expect(error).toMatchObject({ sourceCode: '23514', cause: { code: '23514' } });
    expect(error.message).toContain(REFUSED);
    expect(printed([error, causeOf(thrown)])).not.toContain('hunter2');
  });

  it('leaves out the documents of a command that MongoDB repeats', () => {
    const message =
      'not authorized on shop to execute command { insert: "job", documents: [ { a: "hunter2" } ] }';
    const error = fromMongo(errorWith(message, { name: 'MongoServerError', code: 13 })) as StoreError;
    expect(error.message).toContain('command { insert: "job" }. Connect as');
    expect(printed(error)).not.toContain('hunter2');
  });
});

describe('the cause of a StoreError', () => {
  it("has the class and the facts of the driver's error, which is not changed", () => {
    class QueryFailedError extends Error {}
    const thrown = Object.assign(new QueryFailedError(REFUSED), { driverError: server(), parameters: [1] });
    expect(causeOf(thrown)).toBeInstanceOf(QueryFailedError);
    expect(causeOf(thrown)).toMatchObject({
      driverError: { code: '23514', constraint: 'never' },
      stack: expect.stringContaining('driver-error.spec'),
    });
    expect(thrown.parameters).toEqual([1]);
  });

  it('names the index that a lock timeout has waited for', () => {
    const line = 'while inserting index tuple (0,1) in relation "job_business_key"';
    const thrown = errorWith('timeout', { code: '55P03', where: `${line}\nparameters: $1 = 'hunter2'` });
    expect(causeOf(thrown)).toMatchObject({ where: line });
  });

  it("is unchanged if it is one of Ratchet's own errors", () => {
    const own = ratchetError('STORE_CLOSED');
    expect(causeOf(own)).toBe(own);
  });

  it('can be printed if the error is its own cause, or comes from a signal', () => {
    const thrown = new Error('no');
    thrown.cause = thrown;
    expect(printed(causeOf(thrown))).toContain('Error: no');
    expect(printed(causeOf(AbortSignal.abort().reason))).toContain('aborted');
  });
});
