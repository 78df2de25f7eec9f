/**
 * Does what a reader of the guide does: saves the files, types the commands and watches the app's log. `guide.spec.ts` calls it.
 * The app runs in real processes. Only the tools around it are replaced (npm, Docker, curl and Vitest), and an unknown command throws.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { transformSync } from '@swc/core';
import { compileFolder } from '../../support/compile.mjs';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { cli } from '../../support/terminal.js';
import { until } from '../../support/until.js';
import type { AppFiles } from '../../unit/docs/guide.js';
import { ROOT } from '../../unit/docs/markdown.js';
import { JOB_ID } from '../../unit/docs/shown-output.js';

const PROJECT = join(ROOT, '.ratchet', 'guide');
const BOOT_LIMIT_MS = 90_000;
/** The packages that `nest new` installs, as far as the guide imports them. */
const NEST_PACKAGES = ['@nestjs/common', '@nestjs/core', '@nestjs/testing'];
/** Runs the spec files in its arguments, and prints the summary line of Vitest if no test throws. */
const TEST_RUNNER = `
import { expect } from 'expect';
const tests = [];
Object.assign(globalThis, { expect, it: (_title, test) => tests.push(test) });
for (const name of process.argv.slice(2)) await import('./dist/' + name + '.spec.js');
for (const test of tests) await test();
console.log('Tests %d passed (%d)', tests.length, tests.length);
`;

/** What `diagnose` prints about the database server, which other tests share. */
const SERVER_FINDINGS =
  /^[A-Z]+ (?:connections_low|long_transaction|autovacuum_\w+|clock_skew|replication_stalled):\n(?: .*\n?)+/gm;

type Variables = Record<string, string>;

interface Program {
  readonly child: ChildProcess;
  readonly closed: Promise<unknown>;
  output: string;
}

export class GuideReader {
  readonly files: AppFiles = new Map();
  /** What the apps have logged since the test last emptied this field. */
  log = '';
  /** All that the app has logged, also before a restart. */
  wholeLog = '';
  readonly #packages = new Set<string>();
  readonly #exported: Variables = {};
  readonly #databases = new Map<string, TestDatabase>();
  /** The apps by the port that the page names. Each app really listens on a free port. */
  readonly #apps = new Map<string, Program>();
  readonly #programs: Program[] = [];
  #lastListedId = '';

  /** Runs one line of an `sh` block, and returns what it prints. */
  async type(line: string): Promise<string> {
    const [, assignments = '', command = ''] = /^((?:[A-Z_]+=\S+ )*)(.*)$/.exec(line)!;
    const env = { ...this.#exported, ...this.#parseVariables(assignments) };
    const commands: [RegExp, (...groups: string[]) => unknown][] = [
      [/^npx @nestjs\/cli@latest new shop /, () => this.#createProject()],
      [/^cd shop$/, () => undefined],
      [/^npm install (.+)/, (names) => names.split(' ').forEach((name) => this.#packages.add(name))],
      [
        /^docker .*(?:POSTGRES_DB=|createdb -U postgres )(\w+)/,
        async (name) => this.#databases.set(name, await createTestDatabase()),
      ],
      [/^export (.+)/, (text) => Object.assign(this.#exported, this.#parseVariables(text))],
      [/^npm run build$/, () => this.#stopAndBuild()],
      [/^npm start$/, () => this.#restart(env)],
      [/^node dist\/main.js &$/, () => this.#start(env)],
      [/^kill %(\d)$/, (number) => stop([...this.#apps.values()][Number(number) - 1]!, 'SIGTERM')],
      [/^npm test -- (.+)/, (names) => this.#test(names.split(' '), env)],
      [/^curl localhost:(\d+)(\S+)(?: -d '(.+)')?$/, (port, path, form) => this.#curl(port, path, form)],
      [/^npx nestjs-ratchet (.+)/, (text) => this.#ratchet(text, env)],
    ];
    for (const [pattern, run] of commands) {
      const match = pattern.exec(command);
      if (!match) continue;
      const result = await run(...match.slice(1));
      return typeof result === 'string' ? result : '';
    }
    throw new Error(`The guide has a command that guide-reader.ts does not know: ${line}`);
  }

  /** Waits until the app listens, and returns its real address. */
  async urlOf(shownPort: string): Promise<string> {
    const app = this.#apps.get(shownPort)!;
    const port = await until(() => {
      if (app.child.exitCode !== null) throw new Error(`The app has exited:\n${app.output}`);
      return /^Listening on .*:(\d+)\n/m.exec(app.output)?.[1];
    }, BOOT_LIMIT_MS);
    return `http://127.0.0.1:${port}`;
  }

  async close(): Promise<void> {
    await Promise.all(this.#programs.map((program) => stop(program, 'SIGKILL')));
    for (const database of this.#databases.values()) await database.drop();
  }

  #parseVariables(text: string): Variables {
    const variables: Variables = {};
    for (const [, name = '', value = ''] of text.matchAll(/(\w+)=(\S+)/g)) {
      variables[name] = name === 'DATABASE_URL' ? this.#databases.get(basename(value))!.url : value;
    }
    return variables;
  }

  #createProject(): void {
    const library = join(PROJECT, 'node_modules', 'nestjs-ratchet');
    rmSync(PROJECT, { recursive: true, force: true });
    compileFolder(join(ROOT, 'lib'), join(library, 'dist'));
    cpSync(join(ROOT, 'package.json'), join(library, 'package.json'));
    mkdirSync(join(PROJECT, 'dist'));
    writeFileSync(join(PROJECT, 'package.json'), '{ "name": "shop", "type": "module" }');
    writeFileSync(join(PROJECT, 'run-tests.js'), TEST_RUNNER);
    for (const name of NEST_PACKAGES) this.#packages.add(name);
  }

  #build(): void {
    for (const [path, { source }] of this.files) {
      for (const [, name = ''] of source.matchAll(/ from '(?!node:)((?:@\w+\/)?[\w-]+)/g)) {
        if (!this.#packages.has(name))
          throw new Error(`${path} imports ${name}, which the guide has not installed.`);
      }
      const { code } = transformSync(source, {
        swcrc: false,
        jsc: {
          parser: { syntax: 'typescript', decorators: true },
          transform: { legacyDecorator: true, decoratorMetadata: true },
          target: 'es2022',
        },
      });
      writeFileSync(join(PROJECT, 'dist', `${basename(path, '.ts')}.js`), code);
    }
  }

  async #stopAndBuild(): Promise<void> {
    for (const app of this.#apps.values()) await stop(app, 'SIGINT');
    this.#apps.clear();
    this.log = '';
    this.#build();
  }

  async #restart(env: Variables): Promise<void> {
    await this.#stopAndBuild();
    this.#start(env);
    await this.urlOf('3000');
  }

  #start(env: Variables): void {
    this.#apps.set(env['PORT'] ?? '3000', this.#spawn(['dist/main.js'], { ...env, PORT: '0' }));
  }

  async #test(names: string[], env: Variables): Promise<string> {
    this.#build();
    const runner = this.#spawn(['run-tests.js', ...names], env);
    await runner.closed;
    return runner.output;
  }

  async #curl(port: string, path: string, form: string | undefined): Promise<string> {
    const request = form ? { method: 'POST', body: new URLSearchParams(form) } : {};
    const response = await fetch(`${await this.urlOf(port)}${path}`, request);
    return `${await response.text()}\n`;
  }

  /** A job id in a command stands for the first id that the previous command has listed. */
  async #ratchet(text: string, env: Variables): Promise<string> {
    if (text.startsWith('trigger')) await this.#ageOrders();
    const { out, err } = await cli(env['DATABASE_URL'], text.replaceAll(JOB_ID, this.#lastListedId));
    if (text.startsWith('jobs')) this.#lastListedId = out.match(JOB_ID)?.[0] ?? '';
    if (text === 'diagnose' && out)
      return (out.replaceAll(SERVER_FINDINGS, '').trim() || 'No problems found.') + err;
    return out + err;
  }

  /** Stands in for the minute that the reader waits, and adds a new order, which must be left for the next report. */
  async #ageOrders(): Promise<void> {
    const shop = this.#databases.get('shop')!;
    await shop.query(`update orders set "placedAt" = "placedAt" - interval '1 minute'`);
    await shop.query(`insert into orders (id, customer, items) values ('recent', 'ana', 'tea')`);
  }

  #spawn(parameters: string[], env: Variables): Program {
    const child = spawn(process.execPath, parameters, { cwd: PROJECT, env: { ...env, NO_COLOR: '1' } });
    const program = { child, closed: new Promise((resolve) => child.once('close', resolve)), output: '' };
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        program.output += text;
        this.log += text;
        this.wholeLog += text;
      });
    }
    this.#programs.push(program);
    return program;
  }
}

async function stop({ child, closed }: Program, signal: NodeJS.Signals): Promise<void> {
  child.kill(signal);
  await closed;
}
