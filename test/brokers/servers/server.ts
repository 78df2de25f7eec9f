/** Starts broker servers for one spec file. Each server gets a free port, a temporary folder and a password. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from '@jest/globals';
import { freePort } from '../../../lib/stores/postgres/embedded/embedded-postgres.js';

export const USER = 'app';
/** With characters that a URL must escape. */
export const PASSWORD = 'se/cr@et';

interface Program {
  readonly command: readonly [string, ...string[]];
  /** What it prints when it takes connections. */
  readonly ready: RegExp;
  readonly files?: Record<string, string>;
  readonly env?: Record<string, string>;
}

/** Registers its own hooks. */
export class Server {
  port = 0;
  #folder!: string;
  #program!: Program;
  #child: ChildProcess | undefined;
  #exited: Promise<unknown> | undefined;

  constructor(
    readonly scheme: string,
    program: (port: number, folder: string) => Program | Promise<Program>,
  ) {
    beforeAll(async () => {
      this.#folder = mkdtempSync(join(tmpdir(), `ratchet-${scheme}-`));
      this.port = await freePort();
      this.#program = await program(this.port, this.#folder);
      for (const [name, text] of Object.entries(this.#program.files ?? {}))
        writeFileSync(join(this.#folder, name), text);
      await this.start();
    }, 120_000);
    afterAll(async () => {
      await this.kill();
      rmSync(this.#folder, { recursive: true, force: true });
    });
  }

  get url(): string {
    return `${this.scheme}://${USER}:${encodeURIComponent(PASSWORD)}@127.0.0.1:${this.port}`;
  }

  start(): Promise<void> {
    const { command, ready, env } = this.#program;
    // Debian's rabbitmq-server in /usr/sbin is a wrapper for the machine's own service.
    const PATH = `/usr/lib/rabbitmq/bin:${process.env['PATH']}:/usr/sbin`;
    const child = spawn(command[0], command.slice(1), {
      cwd: this.#folder,
      env: { PATH, HOME: this.#folder, ...env },
    });
    const exited = once(child, 'exit');
    this.#child = child;
    this.#exited = exited.catch(() => undefined);
    return new Promise((resolve, reject) => {
      let log = '';
      for (const stream of [child.stdout, child.stderr]) {
        stream.on('data', (chunk) => {
          if (ready.test((log += String(chunk)))) resolve();
        });
      }
      exited.then(() => reject(new Error(`${command[0]} ended: ${log}`)), reject);
    });
  }

  async kill(): Promise<void> {
    this.#child?.kill('SIGKILL');
    await this.#exited;
  }
}

/** `USER` may do no more than the manual asks for. */
export function redisServer(): Server {
  return new Server('redis', (port) => ({
    command: ['redis-server', './conf'],
    ready: /Ready to accept connections/,
    files: {
      conf: `bind 127.0.0.1\nport ${port}\nsave ""\nuser ${USER} on >${PASSWORD} &ratchet.* +publish +subscribe`,
    },
  }));
}

export function sentinelOf(redis: Server): Server {
  return new Server('redis', (port) => ({
    command: ['redis-server', './conf', '--sentinel'],
    ready: /\+monitor/,
    files: { conf: `bind 127.0.0.1\nport ${port}\nsentinel monitor main 127.0.0.1 ${redis.port} 1` },
  }));
}

export function natsServer(): Server {
  const user = {
    user: USER,
    password: PASSWORD,
    permissions: { publish: 'ratchet.>', subscribe: 'ratchet.>' },
  };
  return new Server('nats', (port) => ({
    command: ['nats-server', '-c', 'conf'],
    ready: /Server is ready/,
    files: {
      conf: `listen: 127.0.0.1:${port}\nauthorization: ${JSON.stringify({ users: [user] }, null, 1)}\n`,
    },
  }));
}

export function rabbitServer(): Server {
  // Erlang would start one that stays, or use the machine's.
  const epmd = new Server('epmd', (port) => ({
    command: ['epmd', '-d', '-address', '127.0.0.1', '-port', String(port)],
    ready: /epmd running/,
  }));
  return new Server('amqp', async (port, folder) => ({
    command: ['rabbitmq-server'],
    ready: /Server startup complete/,
    files: {
      plugins: '[].',
      'rabbitmq.conf': [
        `listeners.tcp.1 = 127.0.0.1:${port}`,
        `default_user = ${USER}`,
        `default_pass = ${PASSWORD}`,
        ...['configure', 'read', 'write'].map((right) => `default_permissions.${right} = ^ratchet`),
        '',
      ].join('\n'),
    },
    env: {
      ERL_EPMD_PORT: String(epmd.port),
      // The script then becomes the server, so that a kill reaches it.
      RUNNING_UNDER_SYSTEMD: 'true',
      RABBITMQ_NODENAME: `ratchet${port}@localhost`,
      RABBITMQ_DIST_PORT: String(await freePort()),
      RABBITMQ_CONF_ENV_FILE: join(folder, 'none'),
      RABBITMQ_CONFIG_FILE: join(folder, 'rabbitmq.conf'),
      RABBITMQ_ENABLED_PLUGINS_FILE: join(folder, 'plugins'),
      RABBITMQ_MNESIA_BASE: join(folder, 'data'),
      RABBITMQ_LOG_BASE: folder,
      RABBITMQ_LOGS: '-',
      // One scheduler, which does not spin while it waits.
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS:
        '+S 1:1 +stbt u +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}',
    },
  }));
}
