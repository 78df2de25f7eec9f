/**
 * Orders the spec files, in the same way with and without Jest's cache. Long files start early, so that none runs alone
 * at the end. Short files start between them, so that the long files do not all start their processes at once.
 */
import { statSync } from 'node:fs';
import { relative } from 'node:path';
import JestSequencer from '@jest/test-sequencer';

/** Files whose size says nothing of their time: they start processes, fill tables, compile, or run a suite written elsewhere. */
const LONG =
  /chaos|sample\.|embedded|contract|property|plans\/|slow\/|smoke\/|refused-outcomes|cli\/cluster|fleet-/;
/** These take minutes. By their size they would start late, and then run alone at the end. */
const LONGEST =
  /(postgres-|clients\/|every-version\/)contract|failover-mix|renamed-step|snippets|sample\.|simulation\/(servers|simulation)/;
const OTHERS_BETWEEN = 2;

export default class Sequencer extends JestSequencer {
  sort(tests) {
    const bySize = tests.toSorted((a, b) => statSync(b.path).size - statSync(a.path).size);
    const matching = (pattern) =>
      bySize.filter(({ path, context }) => pattern.test(relative(context.config.rootDir, path)));
    const long = [...new Set([...matching(LONGEST), ...matching(LONG)])];
    const others = bySize.filter((test) => !long.includes(test));
    return [...long.flatMap((test) => [test, ...others.splice(0, OTHERS_BETWEEN)]), ...others];
  }
}
