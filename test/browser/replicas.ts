/** Runs the assistant sample as real processes behind a proxy, as a load balancer would. assistant.spec.ts calls this file. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request as forward } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { type Script, startStandInModel } from '../../sample/assistant/stand-in-model.js';
import { until } from '../support/until.js';

const ROOT = join(import.meta.dirname, '..', '..');
export const STAGE = join(ROOT, '.ratchet', 'sample-browser');

export interface Replica {
  readonly url: string;
  isAlive(): boolean;
  /** Sends SIGKILL, and resolves when the process has ended. */
  kill(): Promise<void>;
}

/** Each replica has its own model server, so a script knows which replica is answering. Without a script, the sample uses its own. */
export async function startReplica(
  databaseUrl: string,
  script?: (replica: Replica) => Script,
): Promise<Replica> {
  const model = script && (await startStandInModel((messages, signal) => script(replica)(messages, signal)));
  const child = spawn(process.execPath, [join(STAGE, 'sample/dist/assistant/main.js')], {
    cwd: ROOT,
    stdio: ['ignore', 'pipe', 'pipe'],
    env: {
      ...process.env,
      PORT: '0',
      DATABASE_URL: databaseUrl,
      OPENAI_BASE_URL: model?.options.baseURL ?? '',
      OPENAI_MODEL: 'scripted',
      OPENAI_API_KEY: '',
    },
  });
  const closed = once(child, 'close');
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += String(text)));
  const replica: Replica & { url: string } = {
    url: '',
    isAlive: () => !child.killed && child.exitCode === null,
    async kill() {
      child.kill('SIGKILL');
      await closed;
      model?.close();
    },
  };
  try {
    replica.url = await until(() => {
      if (!replica.isAlive()) throw new Error('The process has ended.');
      return /Open (\S+) to chat/.exec(output)?.[1];
    }, 90_000);
    return replica;
  } catch (cause) {
    await replica.kill();
    throw new Error(`The replica did not start:\n${output}`, { cause });
  }
}

/** `choose` returns the replica for a request. Without one, or if that replica is unreachable, the proxy answers with 502. */
export async function startProxy(choose: (request: IncomingMessage) => Promise<Replica | undefined>) {
  const server = createServer((request, response) => {
    const fail = () => (response.headersSent ? response.destroy() : response.writeHead(502).end());
    void choose(request).then((replica) => {
      if (!replica) return void fail();
      const { url, method, headers } = request;
      const upstream = forward(replica.url, { path: url, method, headers, agent: false }, (reply) => {
        response.writeHead(reply.statusCode!, reply.headers).flushHeaders();
        pipeline(reply, response, () => {});
      });
      request.pipe(upstream.on('error', fail));
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    close: () => server.close().closeAllConnections(),
  };
}
