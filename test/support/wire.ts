import { Socket } from 'node:net';
import { type ClientConfig } from 'pg';

type Done = (error?: Error | null) => void;

/** What `pg` hands to the operating system, on sockets that it gets from here. */
export class Wire {
  readonly #writes: Buffer[] = [];

  constructor(private readonly url: string) {}

  readonly config = (): Promise<ClientConfig> =>
    Promise.resolve({ connectionString: this.url, stream: () => new NotingSocket(this.#writes) });

  /** The writes of `work` that execute something, each as its statements: by name, or else by text. The connection must be open before. */
  async during(work: () => Promise<unknown>): Promise<string[][]> {
    this.#writes.length = 0;
    await work();
    return this.#writes.map(statementsOf).filter((statements) => statements.length > 0);
  }
}

class NotingSocket extends Socket {
  constructor(private readonly writes: Buffer[]) {
    super();
  }

  override _write(chunk: Buffer, encoding: BufferEncoding, done: Done): void {
    this.writes.push(chunk);
    super._write(chunk, encoding, done);
  }

  override _writev(chunks: { chunk: Buffer; encoding: BufferEncoding }[], done: Done): void {
    this.writes.push(Buffer.concat(chunks.map(({ chunk }) => chunk)));
    super._writev?.(chunks, done);
  }
}

/** A message is its type, its length, and for Query the text, for Bind a portal and the statement's name. */
function statementsOf(write: Buffer): string[] {
  const statements: string[] = [];
  for (let at = 0; at < write.length; at += 1 + write.readUInt32BE(at + 1)) {
    const type = write.toString('latin1', at, at + 1);
    const [first = '', second = ''] = write.toString('utf8', at + 5).split('\0', 2);
    if (type === 'Q') statements.push(first);
    if (type === 'B') statements.push(second);
  }
  return statements;
}
