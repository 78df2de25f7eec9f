import { type BucketInfo, type JobScheduler, type RatchetBuckets } from 'nestjs-ratchet';
import { bucketTable, shown, statusOf } from './bucket-table.js';

const EVERY_MS = 250;
/** Without a terminal, output cannot be overwritten, so the job counts are printed only once in this many polls. */
const FIGURES_EVERY = 8;
const LANES = ['mail', 'reports'];

/** The stream that the view writes to. */
export type ViewOutput = Pick<NodeJS.WriteStream, 'write'> & {
  readonly isTTY?: boolean;
  readonly columns?: number;
  readonly rows?: number;
};

export interface LiveViewParts {
  readonly buckets: Pick<RatchetBuckets, 'list'>;
  readonly scheduler: Pick<JobScheduler, 'count'>;
  readonly out: ViewOutput;
}

/**
 * Shows the cluster's buckets, polled four times a second. In a terminal, a table below the other output is redrawn in
 * place. In a pipe or a log, a line is printed when buckets appear, disappear or change status, and the job counts are
 * printed every two seconds.
 */
export class LiveView {
  readonly #parts: LiveViewParts;
  #polling: Promise<void> = Promise.resolve();
  #tick: NodeJS.Timeout | undefined;
  #table: readonly string[] = [];
  #painted = 0;
  #seen = new Map<string, { bucket: BucketInfo; status: string }>();
  #polls = 0;

  constructor(parts: LiveViewParts) {
    this.#parts = parts;
  }

  start(): void {
    this.#tick = setInterval(() => void this.poll(), EVERY_MS);
  }

  /** Stops polling, and leaves the last table on the screen. */
  async stop(): Promise<void> {
    clearInterval(this.#tick);
    await this.poll();
    this.#painted = 0;
    this.#table = [];
  }

  /** Polls once, after any earlier poll has finished. A poll that fails is skipped. */
  poll(): Promise<void> {
    this.#polling = this.#polling.then(() => this.#poll()).catch(() => undefined);
    return this.#polling;
  }

  /** Prints a line above the table. */
  say(line: string): void {
    this.#erase();
    this.#parts.out.write(`${line}\n`);
    this.#paint();
  }

  async #poll(): Promise<void> {
    const { buckets, scheduler, out } = this.#parts;
    const [list, ...waiting] = await Promise.all([
      buckets.list(),
      ...LANES.map((lane) => scheduler.count({ lane, status: 'pending' })),
    ]);
    const figures = LANES.map((lane, place) => figuresOf(lane, list, waiting[place] ?? 0)).join(' · ');
    if (out.isTTY) {
      this.#erase();
      this.#table = ['', ...bucketTable(list), '', figures];
      this.#paint();
    } else {
      this.#printChanges(list);
      if (this.#polls++ % FIGURES_EVERY === 0) this.say(`  ${figures}`);
    }
  }

  #printChanges(list: readonly BucketInfo[]): void {
    const now = new Map(shown(list).map((bucket) => [bucket.id, { bucket, status: statusOf(bucket) }]));
    const changes = new Map<string, string[]>();
    const note = ({ node, lane, priority }: BucketInfo, change: string): void => {
      const key = `${node.id}: ${change}`;
      changes.set(key, [...(changes.get(key) ?? []), `${lane}/${priority ?? 'all'}`]);
    };
    for (const [id, { bucket, status }] of now) {
      const before = this.#seen.get(id)?.status ?? 'new';
      if (before !== status) note(bucket, `${before} -> ${status}`);
    }
    for (const [id, { bucket, status }] of this.#seen) if (!now.has(id)) note(bucket, `${status} -> gone`);
    for (const [change, names] of changes) this.say(`  ${change}: ${names.join(', ')}`);
    this.#seen = now;
  }

  #erase(): void {
    if (this.#painted > 0) this.#parts.out.write(`\u001b[${String(this.#painted)}A\u001b[0J`);
    this.#painted = 0;
  }

  /**
   * Draws the table, cut to the size of the terminal. Lines that wrap or scroll off the screen could not be erased
   * later.
   */
  #paint(): void {
    const { out } = this.#parts;
    if (!out.isTTY || this.#table.length === 0) return;
    const { columns = 80, rows = 24 } = out;
    const fitting = this.#table.length < rows ? this.#table : this.#table.slice(0, Math.max(1, rows - 1));
    out.write(fitting.map((line) => `${line.slice(0, columns - 1)}\n`).join(''));
    this.#painted = fitting.length;
  }
}

function figuresOf(lane: string, list: readonly BucketInfo[], waiting: number): string {
  const own = list.filter((bucket) => bucket.lane === lane);
  const sum = (of: 'begun' | 'buffered'): string =>
    String(own.reduce((total, bucket) => total + bucket[of], 0));
  return `${lane}: ${sum('begun')} running, ${sum('buffered')} buffered, ${String(waiting)} waiting`;
}
