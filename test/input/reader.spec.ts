import { InvalidEnqueueOptionError } from '../../lib/errors/enqueue-errors.js';
import { accept, type Input, readInput } from '../../lib/support/input/reader.js';

const RULES = {
  limit: accept.integer(1, 10),
  tags: accept.oneOrMore(accept.text(3)),
  window: (input: Input) => input.fields({ length: accept.duration }, { required: ['length'] }),
};

const read = (options: unknown) =>
  readInput(
    options,
    'options',
    (...fault) => new InvalidEnqueueOptionError('job', ...fault),
    (input) => input.fields(RULES),
  );

describe('readInput', () => {
  it('gives what each rule makes of its value, and no key for what is left out', () => {
    const given = { limit: undefined, tags: ['a', 'b', 'a'], window: { length: '2s' } };
    expect(read(given)).toStrictEqual({ tags: ['a', 'b'], window: { length: 2_000 } });
  });

  it.each([
    [[], /options.*an object with limit, tags, window/],
    [{ limit: 11 }, /limit.*11.*an integer from 1 to 10/],
    [{ limt: 1 }, /limt.*did you mean.*limit/],
    [{ tags: ['a', 'long'] }, /tags\[1\].*long.*1 to 3 characters/],
    [{ window: {} }, /window\.length/],
  ])('names the place of what is wrong with %j', (options, words) => {
    expect(() => read(options)).toThrow(words);
  });

  it('makes a refusal of what a getter throws', () => {
    const options = {
      get limit(): number {
        throw new Error('not loaded');
      },
    };
    expect(() => read(options)).toThrow(InvalidEnqueueOptionError);
    expect(() => read(options)).toThrow('reading it threw: not loaded');
  });
});
