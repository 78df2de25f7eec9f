import { describe, expect, it } from '@jest/globals';
import { FINDING_CODES, runbookOf } from '../../../lib/store/findings/finding.js';
import { readPage } from './markdown.js';

/** Returns the text under the heading that an address names, as a user finds it in the installed package. */
function textAt(address = ''): string | undefined {
  const [, page, anchor] = /^node_modules\/nestjs-ratchet\/(docs\/.+\.md)#(\w+)$/.exec(address) ?? [];
  if (!page || !anchor) return undefined;
  const sections = readPage(page).split(/^#+ /m);
  return sections.find((section) => section.toLowerCase().startsWith(`${anchor}\n`))?.slice(anchor.length);
}

const alerts = readPage('monitoring/alerts.yml')
  .split('- alert: ')
  .slice(1)
  .map((rule) => [/^\w+/.exec(rule)?.[0], /^ {10}runbook_url: '(.+)'$/m.exec(rule)?.[1]]);

describe('runbooks', () => {
  it.each([...FINDING_CODES])('the finding %s names a runbook that exists', (code) => {
    expect(textAt(runbookOf(code))).toMatch(/\w/);
  });

  it.each(alerts)('the alert %s names a runbook that exists', (_name, address) => {
    expect(textAt(address)).toMatch(/\w/);
  });

  it('an address with a misspelled anchor leads to no runbook', () => {
    expect(textAt(`${runbookOf('no_node')}s`)).toBeUndefined();
  });
});
