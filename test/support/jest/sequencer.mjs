/**
 * The order of the spec files, the same on a fresh clone as with jest's cache. The long ones start early, so that none runs alone
 * at the end; and they start between others, so that the machine is not asked for all their processes at once.
 */
import { statSync } from 'node:fs';
import { relative } from 'node:path';
import JestSequencer from '@jest/test-sequencer';

/** Files whose size says nothing of their time: they start processes, fill tables, compile, or run a suite written elsewhere. */
const LONG = /chaos|sample\.|embedded|contract|property|plan\.|types|snippets|quick-start/;
const OTHERS_BETWEEN = 2;

export default class Sequencer extends JestSequencer {
  sort(tests) {
    const bySize = tests.toSorted((a, b) => statSync(b.path).size - statSync(a.path).size);
    const long = bySize.filter(({ path, context }) => LONG.test(relative(context.config.rootDir, path)));
    const others = bySize.filter((test) => !long.includes(test));
    return [...long.flatMap((test) => [test, ...others.splice(0, OTHERS_BETWEEN)]), ...others];
  }
}
