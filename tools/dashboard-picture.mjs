/**
 * Creates docs/dashboard.png (`npm run picture`). Runs the sample until the five-minute charts are full, and then takes
 * a screenshot of the overview.
 * The package includes the picture, so shrink the result with `pngquant --quality 90-100`.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { launchChromium } from '../test/browser/chromium.mjs';
import { ROOT } from './packed.mjs';

const sample = spawn(process.execPath, ['sample/dist/main.js', '--reset', '--stay'], {
  cwd: ROOT,
  stdio: ['ignore', 'pipe', 'inherit'],
});
const ended = once(sample, 'exit');

async function address() {
  for await (const line of createInterface({ input: sample.stdout })) {
    if (line.startsWith('Dashboard: ')) return line.split(' ')[1];
  }
  throw new Error('The sample exited before it printed the dashboard URL. Run npm start to see why.');
}

const browser = await launchChromium().catch((error) => {
  sample.kill('SIGINT');
  throw error;
});
try {
  const page = await browser.newPage({ viewport: { width: 1400, height: 830 } });
  await page.goto(await address());
  console.log(`Waiting five and a half minutes for the charts at ${page.url()} to fill.`);
  await sleep(330_000);
  await page.screenshot({ path: join(ROOT, 'docs', 'dashboard.png') });
} finally {
  sample.kill('SIGINT');
  await Promise.all([ended, browser.close()]);
}
