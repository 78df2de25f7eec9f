/**
 * Checks the promise that a program which follows the last release's manual keeps working: its examples compile against the built
 * package. An example may need a change only if docs/upgrading.md has a step for that change. `excuses.ts` lists these changes.
 */
import { beforeAll, describe, expect, it } from '@jest/globals';
import { LAST_RELEASE } from '../../support/last-release.mjs';
import { readPage, type Snippet, writeSnippets } from '../../unit/docs/markdown.js';
import { compileSnippets, nameOf } from '../../unit/slow/docs/compile.js';
import { type Excuse, EXCUSES } from './excuses.js';
import { releasedExamples } from './released-manual.js';

const EXAMPLES = await releasedExamples(LAST_RELEASE);

/**
 * Returns the steps in the first section of the upgrade page, which starts from the last release. A step is the bold start of a list
 * item, or a cell in the column "You had" of a table.
 */
function upgradeStepsOf(page: string): string[] {
  const [, section = ''] = page.split(/^## /m);
  const items = [...section.matchAll(/^(?:-|\d+\.) \*\*(.+?)\*\*/gm)].map(([, start]) => start!);
  const cells = (section.match(/^\| You had .*(?:\n\|.*)+/gm) ?? [])
    .flatMap((table) => table.split('\n').slice(2))
    .map((row) => row.split('|')[1]!.trim());
  return [...items, ...cells];
}

function upgrade(example: Snippet, excuses: readonly Excuse[]): Snippet {
  return {
    ...example,
    source: excuses.reduce((source, { from, to }) => source.replaceAll(from, to), example.source),
  };
}

const isChangedBy = (excuse: Excuse, example: Snippet): boolean =>
  upgrade(example, [excuse]).source !== example.source;

/** Returns the errors of each set of examples. All sets share a run of the compiler, and each has its own folder. */
async function compileEach(sets: readonly (readonly Snippet[])[], name: string): Promise<string[][]> {
  const written = sets.map((examples, index) => writeSnippets(examples, `${name}/${index}`));
  // Without `paths`, the name of the package leads to `dist`, as it does in an app.
  const faults = await compileSnippets(written.flat(), { paths: {} });
  return written.map((files) => files.flatMap(({ path }) => faults.get(path) ?? []));
}

/** Returns the errors that remain after all excuses, and the excuses without which the examples have no further error. */
async function check(examples: readonly Snippet[], excuses: readonly Excuse[], name: string) {
  const withoutOne = excuses.map((excuse) => {
    const others = excuses.filter((other) => other !== excuse);
    // The examples of a page can import each other.
    const pages = new Set(examples.filter((example) => isChangedBy(excuse, example)).map(({ page }) => page));
    return examples.filter(({ page }) => pages.has(page)).map((example) => upgrade(example, others));
  });
  const upgraded = examples.map((example) => upgrade(example, excuses));
  const [errors = [], ...errorsWithoutOne] = await compileEach([upgraded, ...withoutOne], name);
  const needless = excuses.filter((_, index) =>
    errorsWithoutOne[index]!.every((error) => errors.includes(error)),
  );
  return { errors, needless };
}

describe("the examples of the last release's manual", () => {
  let result: Awaited<ReturnType<typeof check>>;

  beforeAll(async () => {
    result = await check(EXAMPLES, EXCUSES, 'released-examples');
  }, 600_000);

  it('are there, with those of the README and the names of the main entry', () => {
    expect(EXAMPLES.length).toBeGreaterThan(200);
    expect(EXAMPLES.map(({ page }) => page)).toContain('README.md');
    expect(EXAMPLES.map(({ code }) => code).join('')).toContain(
      "export { defineJob } from 'nestjs-ratchet';",
    );
  });

  it('compile after the upgrade steps', () => {
    expect(result.errors).toEqual([]);
  });

  it('need every excuse', () => {
    expect(result.needless).toEqual([]);
  });

  for (const step of new Set(EXCUSES.map((excuse) => excuse.step))) {
    const excuses = EXCUSES.filter((excuse) => excuse.step === step);
    const changed = EXAMPLES.filter((example) => excuses.some((excuse) => isChangedBy(excuse, example)));
    it(`have the step "${step}" on the upgrade page, for ${[...new Set(changed.map(nameOf))].join('; ')}`, () => {
      expect(upgradeStepsOf(readPage('docs/upgrading.md'))).toContain(step);
    });
  }
});

describe('control: the check', () => {
  it('reports an error beside an excused one, an excuse for code that compiles, and an excuse that changes nothing', async () => {
    const source = [
      "import { defineJob } from 'nestjs-ratchet';",
      "defineJob('a', { excused: true });",
      "defineJob('b', { unexcused: true });",
      "defineJob('c', { lane: 'mail' });",
    ].join('\n');
    const example = { ...EXAMPLES[0]!, page: 'page.md', line: 1, offset: 0, source };
    const excuses = [' excused: true', "lane: 'mail'", 'absent'].map((from) => ({
      step: 'Step',
      from,
      to: '',
    }));
    expect(await check([example], excuses, 'released-examples-control')).toEqual({
      errors: [expect.stringMatching(/^page\.md:3 .*unexcused/s)],
      needless: excuses.slice(1),
    });
  }, 120_000);

  it('takes only the list items and the rows under "You had" of the first section for steps', () => {
    const page = [
      '# Upgrading\n- **Introduction**',
      '## From 0.4.0\n### Heading\n**Prose**\n1. **Numbered** step\n- **Listed** step\n- An item with **emphasis**',
      '| You had | Write |\n| --- | --- |\n| `old`   | `new` |',
      '| Feature | Effect |\n| --- | --- |\n| Other table | None |',
      '## From an older release\n- **Older** step',
    ].join('\n\n');
    expect(upgradeStepsOf(page)).toEqual(['Numbered', 'Listed', '`old`']);
  });

  it('fails in a clone that lacks the release', async () => {
    await expect(releasedExamples('0'.repeat(40))).rejects.toThrow('git fetch --unshallow');
  });
});
