import { parseFixCommand } from '../../../lib/admin/operator/fix-commands.js';
import { commandOn } from '../../../lib/store/findings/fixes.js';

const parse = (advice: string) => parseFixCommand(advice.split('`')[1]!);

describe('the commands in the advice of a finding', () => {
  it.each(['mail', 'N', '--yes', '=a b', "it's `odd` $'\\x41'", ' a\\,b\n\u202e é😀 '])(
    'gives back the name and the key %j unchanged',
    (name) => {
      expect(parse(commandOn('set-limit', name, `--key=${name}`, '--rate', 'MAX/DURATION'))).toStrictEqual({
        verb: 'set-limit',
        words: [name],
        flags: { key: name, rate: undefined },
      });
    },
  );

  it('does not take other code for a command', () => {
    expect(parse('Run `select pg_terminate_backend(7)`.')).toBeUndefined();
  });
});
