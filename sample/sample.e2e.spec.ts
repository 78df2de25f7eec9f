import { spawn, type ChildProcess } from 'node:child_process';
import { chmodSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { stageSamples } from '../test/support/staged-sample.js';
import { until } from '../test/support/until.js';

const ROOT = join(import.meta.dirname, '..');
const STAGE = join(ROOT, '.ratchet', 'sample-e2e');

function newFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'ratchet-sample-'));
  // When the tests run as root, PostgreSQL runs as the user postgres, who needs access to this folder.
  chmodSync(folder, 0o755);
  return folder;
}

/** One run of the sample in a child process, with its output. */
class Start {
  readonly lines: string[] = [];
  readonly ended: Promise<{ code: number | null; signal: NodeJS.Signals | null }>;
  readonly #child: ChildProcess;
  readonly #seen: { pattern: RegExp; found: () => void }[] = [];

  constructor(folder: string, ...flags: string[]) {
    const env = { ...process.env };
    delete env['DATABASE_URL'];
    this.#child = spawn(
      process.execPath,
      [
        join(STAGE, 'sample', 'dist', 'main.js'),
        '--fast',
        `--orders=${join(ROOT, 'sample', 'data', 'orders.csv')}`,
        `--data=${join(folder, 'postgres')}`,
        `--output=${join(folder, 'invoices')}`,
        ...flags,
      ],
      { env, stdio: ['ignore', 'pipe', 'pipe'] },
    );
    for (const stream of [this.#child.stdout!, this.#child.stderr!]) {
      createInterface({ input: stream }).on('line', (line) => {
        this.lines.push(line);
        for (const { pattern, found } of this.#seen) if (pattern.test(line)) found();
      });
    }
    this.ended = new Promise((resolve) => {
      this.#child.once('close', (code, signal) => resolve({ code, signal }));
    });
  }

  /** Waits for the first output line that matches. Rejects if the process exits without printing such a line. */
  async line(pattern: RegExp): Promise<string> {
    await Promise.race([
      new Promise<void>((found) => {
        this.#seen.push({ pattern, found });
        if (this.lines.some((line) => pattern.test(line))) found();
      }),
      this.ended,
    ]);
    const line = this.lines.find((text) => pattern.test(text));
    if (line === undefined) throw new Error(`no line ${String(pattern)} in:\n${this.lines.join('\n')}`);
    return line;
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Returns a number from the summary table. */
  figure(label: string): number {
    const row = this.lines.findLast((line) => line.trim().startsWith(label));
    return Number(/([\d.]+)$/.exec(row ?? '')?.[1]);
  }
}

describe('the sample, as users run it', () => {
  let folder: string;

  beforeAll(() => stageSamples(STAGE), 120_000);
  afterAll(() => rmSync(STAGE, { recursive: true, force: true }));
  afterEach(async () => {
    // Attach to any PostgreSQL server that the test left running, and stop it.
    const last = new Start(folder);
    await last.ended;
    rmSync(folder, { recursive: true, force: true });
  }, 60_000);

  const files = (): string[] => readdirSync(join(folder, 'invoices')).toSorted();
  const total = (): string => {
    const cents = files()
      .map((file) => /Total EUR +([\d.]+)/.exec(readFileSync(join(folder, 'invoices', file), 'utf8'))?.[1])
      .reduce((sum, euros) => sum + Math.round(Number(euros) * 100), 0);
    return (cents / 100).toFixed(2);
  };

  it('loses nothing and repeats nothing when it is killed twice and started again', async () => {
    folder = newFolder();

    const first = new Start(folder);
    await first.line(/ [1-9]\d* of 60 invoices/);
    first.kill('SIGKILL');
    await first.ended;
    const afterKill = files().filter((file) => file.startsWith('INV-'));
    expect(afterKill.length).toBeGreaterThan(0);
    expect(afterKill.length).toBeLessThan(60);

    const second = new Start(folder);
    await second.line(/ [3-5]\d of 60 invoices/);
    second.kill('SIGKILL');
    await second.ended;

    const third = new Start(folder);
    expect(await third.ended).toEqual({ code: 0, signal: null });
    expect(await third.line(/orders in the file/)).toContain('0 of them new');

    expect(files()).toEqual(Array.from({ length: 60 }, (_, index) => `INV-A-${1001 + index}.txt`));
    expect(third.figure('orders ')).toBe(60);
    expect(third.figure('invoice jobs')).toBe(60);
    expect(third.figure('succeeded')).toBe(60);
    expect(third.figure('invoice files')).toBe(60);
    expect(third.figure('redriven')).toBe(1);
    expect(third.figure('failed permanently')).toBe(1);
    expect(third.figure('failed and retried')).toBeGreaterThan(0);
    // Jobs that were claimed but not started are released after a kill. Both rows are printed only if they are above 0.
    const killed = (third.figure('interrupted by a kill') || 0) + (third.figure('released') || 0);
    expect(killed).toBeGreaterThan(0);
    expect(third.figure('invoiced, EUR').toFixed(2)).toBe(total());
    const parts = ['succeeded', 'failed and retried', 'failed permanently'];
    expect(third.figure('executions')).toBe(parts.reduce((sum, part) => sum + third.figure(part), killed));

    const fourth = new Start(folder);
    expect(await fourth.ended).toEqual({ code: 0, signal: null });
    await fourth.line(/Everything is already done.*--reset/);
    expect(fourth.figure('executions')).toBe(third.figure('executions'));
  }, 120_000);

  it('finishes its running jobs on SIGINT, and continues at the next start', async () => {
    folder = newFolder();

    const first = new Start(folder);
    await first.line(/ [1-9]\d* of 60 invoices/);
    first.kill('SIGINT');
    expect(await first.ended).toEqual({ code: 130, signal: null });
    await first.line(/npm start again to continue/);
    expect(existsSync(join(folder, 'postgres', 'postmaster.pid'))).toBe(false);
    const built = first.figure('invoice files');
    expect(first.figure('succeeded')).toBe(built);

    const second = new Start(folder);
    expect(await second.ended).toEqual({ code: 0, signal: null });
    expect(second.figure('succeeded')).toBe(60);
    expect(second.lines.join('\n')).not.toContain('interrupted by a kill');

    const third = new Start(folder, '--reset', '--stay');
    const dashboard = (await third.line(/^Dashboard: /)).split(' ')[1]!;
    await third.line(/keeps working until Ctrl\+C/);
    const receipts = `${dashboard}api/jobs?name=receipt.mail&status=succeeded&endedFrom=${new Date().toISOString()}`;
    await until(async () => (await (await fetch(receipts)).text()).includes('receipt.mail'));
    third.kill('SIGINT');
    expect(await third.ended).toEqual({ code: 0, signal: null });
    expect(await third.line(/orders in the file/)).toContain('60 of them new');
  }, 120_000);
});
