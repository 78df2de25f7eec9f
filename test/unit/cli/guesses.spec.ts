import { describe, expect, it } from '@jest/globals';
import { cli } from '../../support/terminal.js';

describe('a command or flag from another queue tool', () => {
  it.each([
    ['Retry --lane mail', 'There is no command "Retry". Did you mean "redrive"?'],
    ['logs', 'There is no command "logs". Did you mean "explain ID"?'],
    ['jobs --queue mail', 'There is no flag "--queue". Did you mean "--lane"?'],
    ['status --queue mail', 'There is no flag "--queue".'],
  ])('in "%s" is rejected, with Ratchet\'s equivalent if the command has one', async (line, answer) => {
    const { code, err } = await cli(undefined, line);
    expect([code, err.split('\n')[0]]).toEqual([2, answer]);
  });
});
