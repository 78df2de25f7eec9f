/** The migration meets a real node from before 0.4.0: it refuses while that node is alive, and shuts the node out once it is dead. */
import { type ChildProcess, fork } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobScheduler, RatchetModule, RatchetMonitor } from 'nestjs-ratchet';
import pg from 'pg';
import { run } from '../../lib/cli/run.js';
import { migrationSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { compileRelease, hasRelease, type Release, RELEASES } from '../support/last-release.mjs';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';

interface Report {
  readonly isReady?: true;
  readonly bootError?: string;
  readonly started?: string;
  readonly problem?: string;
}

const Work = defineJob<object, string>('deploy.work');
const QUICK = {
  heartbeat: { interval: '1s', grace: '4s' },
  poll: { burst: '50ms', min: '50ms', max: '500ms' },
} as const;
const REFUSAL =
  /before nestjs-ratchet 0\.4\.0 are running: "old" \(host .*Deploy 0\.4\.0 first, or stop these nodes/;
/** The errors with which PostgreSQL and MongoDB reject the statements of an old node. */
const SHUT_OUT = /column .*buffers.* does not exist|Document failed validation|lacks: tenant/;

@Injectable()
class Handlers {
  @Job(Work)
  work(): string {
    return 'new';
  }
}

/** @param openEmpty - creates a database without Ratchet's schema, which `close` drops. */
export function describeOldNodes(store: string, openEmpty: () => Promise<AppDatabase>): void {
  for (const release of RELEASES.filter(({ version }) => ['0.2.0', '0.3.0'].includes(version)))
    (hasRelease(release.commit) ? describe : describe.skip)(
      `the migration of ${store} with a node of version ${release.version}`,
      () => describeCases(release, store, openEmpty),
    );
}

function describeCases(
  { version, commit }: Release,
  store: string,
  openEmpty: () => Promise<AppDatabase>,
): void {
  const apps = new Apps();
  const processes: ChildProcess[] = [];
  let database: AppDatabase;
  let library: string;
  let old: Awaited<ReturnType<typeof startOld>>;
  let migrations: number[];

  async function startOld(options: object) {
    const settings = JSON.stringify({ ...QUICK, ...options });
    const child = fork(new URL('old-node.mjs', import.meta.url), [database.url, library, settings], {
      execArgv: [],
    });
    processes.push(child);
    const reports: Report[] = [];
    child.on('message', (report: Report) => reports.push(report));
    await until(() => reports.some(({ isReady, bootError }) => isReady ?? bootError), 60_000);
    const bootError = reports.find((report) => report.bootError)?.bootError;
    if (bootError) throw new Error(bootError);
    return { child, reports };
  }

  /** Lets the old node enqueue and start a job, and returns the job's id. */
  async function startOnOld(payload: object): Promise<string> {
    const started = (): string[] => old.reports.flatMap((report) => report.started ?? []);
    const before = started().length;
    old.child.send(payload);
    await until(() => started().length > before);
    return started().at(-1)!;
  }

  async function expectNoChange(): Promise<void> {
    expect(await database.migrations()).toEqual(migrations);
    await startOnOld({});
  }

  async function migrateByCommand(): Promise<{ code: number; text: string }> {
    const lines: string[] = [];
    const note = (line: string): void => void lines.push(line);
    const env = { DATABASE_URL: database.url };
    const code = await run(['migrate'], {
      env,
      out: note,
      err: note,
      interruption: () => new AbortController().signal,
    });
    return { code, text: lines.join(' ').replaceAll(/\s+/g, ' ') };
  }

  function bootNew() {
    const imports = [RatchetModule.forRoot({ ...database.ownConnection(), ...QUICK, nodeId: 'new' })];
    return apps.boot({ imports, providers: [Handlers] });
  }

  beforeAll(async () => {
    ({ library } = compileRelease(commit, `old-node-${version}-${store}`));
    database = await openEmpty();
    old = await startOld({ nodeId: 'old', lanes: { default: { bufferSize: 0 } } });
    migrations = await database.migrations();
  }, 120_000);
  afterAll(async () => {
    for (const child of processes) child.kill('SIGKILL');
    await apps.closeAll();
    await database.close();
  }, 60_000);

  it('refuses the boot while that node is alive, names the node, and changes nothing', async () => {
    await expect(bootNew()).rejects.toThrow(REFUSAL);
    await expectNoChange();
  });

  it('refuses the command migrate in the same way', async () => {
    expect(await migrateByCommand()).toEqual({ code: 3, text: expect.stringMatching(REFUSAL) });
    await expectNoChange();
  });

  if (store === 'PostgreSQL')
    it('refuses the script of migrationSql() in the same way', async () => {
      const client = new pg.Client({ connectionString: database.url });
      await client.connect();
      const script = client.query(migrationSql('ratchet', migrations.at(-1))).finally(() => client.end());
      await expect(script).rejects.toThrow(REFUSAL);
      await expectNoChange();
    });

  // The cases above need the old database, which this case migrates.
  it('succeeds once that node counts as dead, rescues its job, and does not let the node return', async () => {
    const id = await startOnOld({ hangs: true });
    old.child.kill('SIGSTOP');
    await until(async () => (await migrateByCommand()).code === 0);
    const app = await bootNew();
    expect(await app.get(JobScheduler).handle(id).result()).toBe('new');
    expect(await app.get(JobScheduler).get(id)).toMatchObject({ crashes: 1, executions: 2 });

    old.child.kill('SIGCONT');
    await until(() => old.reports.some(({ problem = '' }) => SHUT_OUT.test(problem)));
    expect((await app.get(RatchetMonitor).nodes()).map((node) => node.id)).toEqual(['new']);
  }, 60_000);

  it('keeps that release from booting afterwards, even with migrations: "off"', async () => {
    const isNewer = store === 'PostgreSQL' || version === '0.2.0';
    await expect(startOld({ nodeId: 'late' })).rejects.toThrow(isNewer ? 'SCHEMA_NEWER' : SHUT_OUT);
    await expect(startOld({ nodeId: 'late', migrations: 'off' })).rejects.toThrow(SHUT_OUT);
  }, 120_000);
}
