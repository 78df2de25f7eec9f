/**
 * Turns a table of cases into tests that follow the advice of `explain` and `diagnose`, as a user would: each test
 * pastes a command from the real `fix` into a shell, runs it, and waits until the problem has gone. A second test does
 * the same with the dashboard's link or button for that command, and opens "Show" and "Waiting for".
 * The command line needs a database. So on the memory store, the first test only checks that the advice prints the command.
 */
import { execFileSync } from 'node:child_process';
import { describe, expect, it } from '@jest/globals';
import type { FindingCode, JobStatus, LimitKeyInfo, Reason } from 'nestjs-ratchet';
import { type Place, placeOfLimit } from '../../../lib/admin/operator/fix-controls.js';
import { isCommandName } from '../../../lib/cli/syntax.js';
import { PROGRAM } from '../../../lib/store/findings/fixes.js';
import { cli, type Ran } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { type Dashboard, hasControl, openDashboard, showOf, textOf, TYPED } from './dashboard.js';
import { Scene } from './scene.js';

/** What `arrange` has created, and what must be true after the command. */
export interface Situation {
  /** The job that has the problem. For a reason, this is the job that is explained. */
  readonly id?: string;
  /** Does what the advice asks for before the command, as in "Fix the cause, then run …". */
  readonly fixCause?: () => unknown;
  /** Does what comes after the command. `follow` runs another command of the same advice. */
  readonly afterwards?: (follow: (verb: string) => Promise<string>, shown: string) => unknown;
  /** How the job must end. The default is `succeeded`. With `any`, `afterwards` checks the end. */
  readonly ends?: JobStatus | 'deleted' | 'any';
  /** For a command that only shows something, the strings that it must print. The problem then remains. */
  readonly shows?: readonly string[];
  /** What only the command line must print. */
  readonly prints?: string | RegExp;
}

export interface AdviceCase {
  /** Ends the test's title, after the word "for". */
  readonly of: string;
  /** The verb of the command. The second command with the same verb is `set-limit#2`. */
  readonly run: string;
  /** The verb of a command that only makes sense after the first command. `afterwards` must run it. */
  readonly thenRuns?: string;
  /** Fields that the explanation, or the `data` of the finding, must have. */
  readonly data?: Record<string, unknown>;
  /** Set if the command asks for `--yes`. The test runs the command without that flag first. */
  readonly asksForYes?: true;
  /** Set if the memory store cannot be in this situation. */
  readonly needsServer?: true;
  readonly arrange: (scene: Scene) => Promise<Situation>;
}

/** `test/unit/cli/advice-cases.spec.ts` checks in the source that an entry with `'no command'` builds none. */
export type AdviceTable<Name extends string> = Record<Name, readonly AdviceCase[] | 'no command'>;

interface Advice {
  readonly fix?: string | undefined;
  /** Where the link "Show" of a finding, or "Waiting for" of a job, leads. */
  readonly place: Place | undefined;
}

/** The values that a user chooses for the placeholders. `ID` becomes the id of the situation's job. */
const PLACEHOLDERS = { N: TYPED.concurrency, 'MAX/DURATION': TYPED.rate, JSON: TYPED.payload };
/** The dashboard shows these commands as text. So it does with a command that lacks the id of its job. */
const ONLY_TEXT = / (stop-archiving|migrate|sql|explain ID)\b/;
const MAX_WAIT_MS = 10_000;

export function followReasons(table: Partial<AdviceTable<Reason>>): void {
  followAll(table, 'reason', async (scene, reason, { id = '' }) => {
    const explanation = await scene.scheduler.explain(id);
    const { waitingFor } = (await scene.scheduler.get(id)) ?? {};
    const hasLink = waitingFor?.reason === 'limit' && !waitingFor.limit.endsWith('#debounce');
    const place = hasLink ? placeOfLimit(waitingFor) : undefined;
    return [{ ...explanation, place, data: explanation, isSame: explanation.reason === reason }];
  });
}

export function followFindings(table: Partial<AdviceTable<FindingCode>>): void {
  followAll(table, 'finding', async (scene, code) =>
    (await scene.scheduler.diagnose()).map((finding) => ({
      ...finding,
      place: showOf(finding),
      isSame: finding.code === code,
    })),
  );
}

type Ask = (
  scene: Scene,
  name: string,
  situation: Situation,
) => Promise<(Advice & { readonly data: object; readonly isSame: boolean })[]>;

function followAll(table: Partial<AdviceTable<string>>, kind: string, ask: Ask): void {
  const scene = new Scene();
  for (const [name, cases = []] of Object.entries(table)) {
    if (cases === 'no command' || cases.length === 0) continue;
    describe(`the advice of the ${kind} ${name}`, () => {
      for (const one of cases.filter(({ needsServer }) => !needsServer || TEST_STORE !== 'memory')) {
        const claim = TEST_STORE === 'memory' ? 'prints the command' : 'has a working command';
        it(`${claim} ${one.run} for ${one.of}`, () => followCase(name, cases, one, 'command line'));
        it(`works in the dashboard with ${one.run} for ${one.of}`, () =>
          followCase(name, cases, one, 'dashboard'));
      }
    });
  }

  async function followCase(
    name: string,
    cases: readonly AdviceCase[],
    one: AdviceCase,
    via: 'command line' | 'dashboard',
  ) {
    await scene.open();
    const situation = await one.arrange(scene);
    const answers = () => ask(scene, name, situation);
    const { fix, place } = await eventually(async () => {
      const all = await answers();
      const wanted = expect.objectContaining(one.data ?? {});
      expect(all).toContainEqual(expect.objectContaining({ isSame: true, data: wanted }));
      const found = all.find(({ isSame, data }) => isSame && wanted.asymmetricMatch(data))!;
      expect([...commandsIn(found.fix).keys()]).toContain(one.run);
      return found;
    });
    const commands = commandsIn(fix);
    // Every other command of this advice needs a case too.
    expect(cases.flatMap(verbsOf)).toEqual(expect.arrayContaining([...commands.keys()]));
    const code = commands.get(one.run)!;
    expect([code, hasControl(code)]).toEqual([code, !ONLY_TEXT.test(code)]);
    if (via === 'dashboard' ? !hasControl(code) : TEST_STORE === 'memory') return;

    const dashboard = via === 'dashboard' && (await openDashboard(scene));
    if (dashboard && place) await expectContent(dashboard, place);
    await situation.fixCause?.();
    const follow = async (verb: string, asksForYes = false): Promise<string> =>
      dashboard
        ? textOf(await dashboard.use(commands.get(verb)!))
        : (await runCommand(scene.url, commands.get(verb)!, { id: situation.id ?? '', asksForYes })).out;
    const shown = await follow(one.run, one.asksForYes);
    await situation.afterwards?.(follow, shown);
    if (situation.prints && !dashboard) expect(shown).toMatch(situation.prints);
    if (situation.shows) return situation.shows.forEach((text) => expect(shown).toContain(text));

    const { id, ends = 'succeeded' } = situation;
    if (id && ends !== 'any') await expectEnd(scene, id, ends);
    // A job whose undo is repaired ends as failed again, so the case checks what has changed.
    if (ends === name) return expect(situation.afterwards).toBeDefined();
    await eventually(async () => expect((await answers()).filter(({ isSame }) => isSame)).toEqual([]));
  }
}

/** A link must not lead to an error or to an empty list. The page of a limit must show only the key or tenant of the link. */
async function expectContent(dashboard: Dashboard, place: Place): Promise<void> {
  if (place.view === 'job' || place.view === 'jobs')
    return expect(await dashboard.idsAt(place)).not.toEqual([]);
  const { keys } = await dashboard.open<{ keys?: LimitKeyInfo[] }>(place);
  const { key, tenant } = place.query ?? {};
  if (!(key ?? tenant)) return;
  // Under a `perTenant` limit without keys, the key of a link is the tenant.
  const named = keys?.map((row) => [row.tenant, row.key].filter(Boolean));
  expect(named).toContainEqual([tenant, key].filter(Boolean));
  if (key) expect(named).toHaveLength(1);
}

export const verbsOf = ({ run, thenRuns }: AdviceCase): string[] => (thenRuns ? [run, thenRuns] : [run]);

/** Returns the commands of an advice by their verbs, in the form of `AdviceCase.run`. */
export function commandsIn(fix = ''): Map<string, string> {
  const commands = new Map<string, string>();
  const counts = new Map<string, number>();
  for (const code of fix.split('`').filter((text) => text.startsWith(`${PROGRAM} `))) {
    // The command line puts its own flags before the verb.
    const verb =
      code
        .slice(PROGRAM.length)
        .split(' ')
        .find((word) => isCommandName(word)) ?? code;
    const count = (counts.get(verb) ?? 0) + 1;
    counts.set(verb, count);
    commands.set(count === 1 ? verb : `${verb}#${count}`, code);
  }
  return commands;
}

/** Runs a printed command, and fails unless the command succeeds. */
export async function runCommand(
  url: string,
  code: string,
  { id = '', asksForYes = false, hasDatabaseUrl = true },
): Promise<Ran> {
  const values = new Map(Object.entries({ ...PLACEHOLDERS, ID: id, URL: url }));
  const envUrl = hasDatabaseUrl ? url : undefined;
  const words = splitInShell(code).map((word) => values.get(word) ?? word);
  if (asksForYes) {
    const preview = await cli(envUrl, words);
    expect(preview.code).not.toBe(0);
    expect(preview.out + preview.err).toContain('Add --yes');
  }
  // No flag is read after `--`, so `--yes` cannot be the last word.
  const ran = await cli(envUrl, asksForYes ? words.toSpliced(1, 0, '--yes') : words);
  const hasFoundProblem = words[0] === 'diagnose' && ran.code === 6;
  expect(ran.code === 0 || hasFoundProblem ? 'success' : `${code} failed: ${ran.err}`).toBe('success');
  return ran;
}

/** The shell is bash, because dash does not know the quotes `$'…'` of POSIX.1-2024 yet. */
function splitInShell(code: string): string[] {
  const script = `printf '%s\\0' ${code.slice(PROGRAM.length)}`;
  return execFileSync('bash', ['-c', script], { encoding: 'utf8' }).split('\0').slice(0, -1);
}

async function expectEnd({ scheduler }: Scene, id: string, end: JobStatus | 'deleted'): Promise<void> {
  await eventually(async () => {
    const { status = 'deleted', sentence } = await scheduler.explain(id);
    expect(`${status}: ${sentence}`).toMatch(new RegExp(`^${end}:`));
  });
}

/** Repeats `check` until it passes, because nodes report their state with heartbeats. Fails with the last error. */
async function eventually<T>(check: () => Promise<T>): Promise<T> {
  const attempt = () =>
    check().then(
      (value) => ({ value }),
      () => undefined,
    );
  const passed = await until(attempt, MAX_WAIT_MS).catch(() => undefined);
  return passed ? passed.value : check();
}
