/** What the tests of the guide share with tools/fixture-guide.mjs, which runs without a compiler. */

export const SECOND_PART = ['prisma', 'tenants', 'progress'].map((name) => `docs/guide/${name}.md`);

export function applyDiff(source, diff, where) {
  let changed = source;
  for (const hunk of diff.replace(/^.*\n/, '').split('…\n')) {
    const before = `\n${hunk.replaceAll(/^\+.*\n|^[ -]/gm, '')}`;
    const after = `\n${hunk.replaceAll(/^-.*\n|^[ +]/gm, '')}`;
    const parts = changed.split(before);
    if (parts.length !== 2)
      throw new Error(`${where}: these lines must be in the file exactly once:${before}`);
    changed = parts.join(after);
  }
  return changed;
}
