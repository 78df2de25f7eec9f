import { ratchetError } from '../../../lib/errors/catalogue.js';
import { accept, type Input, readInput } from '../../../lib/support/input/reader.js';

const RULES = {
  limit: accept.integer(1, 10),
  tags: accept.oneOrMore(accept.text(3)),
  window: (input: Input) => input.fields({ length: accept.duration }, { required: ['length'] }),
};

const read = (options: unknown) =>
  readInput(
    options,
    'options',
    (...fault) => ratchetError('INVALID_ENQUEUE_OPTION', 'job', ...fault),
    (input) => input.fields(RULES),
  );

describe('readInput', () => {
  it('returns the result of each rule, and omits keys that are undefined', () => {
    const given = { limit: undefined, tags: ['a', 'b', 'a'], window: { length: '2s' } };
    expect(read(given)).toStrictEqual({ tags: ['a', 'b'], window: { length: 2_000 } });
  });

  it.each([
    [[], /options.*an object with the keys limit, tags and window/],
    [{ limit: 11 }, /limit.*an integer from 1 to 10.*11/],
    [{ limt: 1 }, /limt.*Did you mean.*limit/],
    [{ tags: ['a', 'long'] }, /tags\[1\].*1 to 3 characters.*long/],
    [{ window: {} }, /window\.length/],
  ])('names the path of the invalid value in %j', (options, words) => {
    expect(() => read(options)).toThrow(words);
  });

  it('rejects the input when a getter throws', () => {
    const options = {
      get limit(): number {
        throw new Error('not loaded');
      },
    };
    expect(() => read(options)).toThrow(
      expect.objectContaining({ name: 'InvalidEnqueueOptionError', code: 'INVALID_ENQUEUE_OPTION' }) as Error,
    );
    expect(() => read(options)).toThrow('reading it threw an error: not loaded');
  });
});
