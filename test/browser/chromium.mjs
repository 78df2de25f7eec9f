import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium } from 'playwright-core';

/** The system's own: nothing is downloaded. */
export function launchChromium() {
  const executablePath = ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => process.env.PATH.split(delimiter).map((folder) => join(folder, name)))
    .find((path) => existsSync(path));
  if (!executablePath) throw new Error('there is no chromium on the PATH: apt-get install chromium');
  return chromium.launch({
    executablePath,
    args: ['--disable-gpu', '--font-render-hinting=none', '--disable-lcd-text'],
  });
}
