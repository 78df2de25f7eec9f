import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';

/** A child process that runs {@link file://./node.ts}. */
export class NodeProcess {
  /** Resolves with the exit code or signal when the process exits. */
  readonly ended: Promise<number | NodeJS.Signals | null>;
  /** Resolves when the node is serving its lanes. Rejects if the process exits before that. */
  readonly ready: Promise<void>;
  readonly #child: ChildProcess;

  constructor(
    readonly nodeId: string,
    databaseUrl: string,
  ) {
    this.#child = fork(fileURLToPath(new URL('./node.js', import.meta.url)), [databaseUrl, nodeId]);
    this.ended = new Promise((resolve) => {
      this.#child.once('exit', (code, signal) => resolve(code ?? signal));
    });
    this.ready = new Promise((resolve, reject) => {
      this.#child.once('message', () => resolve());
      void this.ended.then((why) => reject(new Error(`${nodeId} exited unexpectedly: ${String(why)}`)));
    });
  }

  /** Kills the process without a graceful shutdown, to simulate a crash. */
  kill(): void {
    this.#child.kill('SIGKILL');
  }

  stop(): void {
    if (this.#child.connected) this.#child.send('stop');
  }
}
