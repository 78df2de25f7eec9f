import { describeError } from '../../../errors/describe-error.js';
import { type LineLogger } from '../../../logging/line-logger.js';
import { Throttle } from '../../../logging/throttle.js';
import { Alarm } from '../../../timing/alarm.js';
import { realTime } from '../../../timing/clock.js';
import { Waiters, within } from '../../../timing/waits.js';
import { type Row } from '../../sql-client.js';
import { type Call, type Calls, type EngineConnection } from './engine-connection.js';

/** Load is counted in stretches of this length. */
const STRETCH_MS = 2_000;
/** So often in a stretch a request must find its connection in use, before another is opened. */
const CLASHES_TO_OPEN = 10;
/** With fewer batches of outcomes in a stretch the recorder's own connections are closed. */
const BATCHES_TO_KEEP = 10;
/** One loop waits for the other no longer than this, before another connection is opened. */
const LONG_WAIT_MS = 100;
/** After a connection did not come. */
const OPEN_AGAIN_MS = 30_000;
/** An enqueue waits so long for the claimer's connection to be free, and so long for its answer: just above `lock_timeout`. */
const ENQUEUE_WAITS_MS = 10;
const ENQUEUE_GUARD_MS = 6_000;

/**
 * The connections of a worker's two loops. The claimer has one, the only one that shares locks on bucket rows: several sharers of one
 * row would make multixacts. A quiet node records its outcomes there too. Under load the recorder gets connections of its own, opened
 * in the background and closed when the load is over; nothing depends on their coming, since a pooler may have no place for them.
 */
export class LoopConnections {
  readonly #stretch = new Alarm(realTime, { background: true });
  readonly #warning = new Throttle();
  /** Requests of one loop that wait for those of the other, or for a further connection. */
  readonly #waiting = new Waiters();
  #claimer: EngineConnection;
  #recorders: EngineConnection[] = [];
  readonly #closing = new Set<EngineConnection>();
  #opening: EngineConnection | undefined;
  #openAgainMs = 0;
  #claims = 0;
  #clashes = 0;
  #batches = 0;

  constructor(
    private readonly connection: () => EngineConnection,
    private readonly mostRecorders: number,
    private readonly logger: LineLogger,
  ) {
    this.#claimer = connection();
  }

  async claim(calls: Calls, guardMs?: number): Promise<Row[]> {
    if (!this.#freeClaimer()) {
      await this.#wait();
      this.#freeClaimer();
    }
    this.#claims += 1;
    try {
      return await this.#claimer.send(calls, guardMs);
    } finally {
      this.#claims -= 1;
      if (this.#claims === 0) this.#waiting.tell();
    }
  }

  /** For a caller who waits, and has another way: sends nothing, and returns no row, unless the connection is open and free in a moment. */
  async claimAtOnce(call: Call): Promise<Row[]> {
    const claimer = this.#claimer;
    if (claimer.load > this.#claims) this.#clashed();
    if (claimer.load > 0) await within(realTime, ENQUEUE_WAITS_MS, claimer.whenFree());
    return claimer.isOpen && claimer.load === 0 ? this.claim(() => [call], ENQUEUE_GUARD_MS) : [];
  }

  async record(calls: Calls): Promise<Row[]> {
    this.#batches += 1;
    if (!this.#idlestRecorder() && this.#claims > 0) await this.#wait();
    const own = this.#idlestRecorder();
    if (own && own.load > 0) this.#clashed();
    if (own) return own.send(calls);
    return this.#claimer.send(calls).finally(() => {
      if (this.#claims === 0) this.#waiting.tell();
    });
  }

  async close(): Promise<void> {
    this.#openAgainMs = Infinity;
    this.#stretch.clear();
    await Promise.all([
      this.#claimer.close(),
      this.#opening?.close(),
      ...[...this.#recorders, ...this.#closing].map((one) => one.close()),
    ]);
  }

  /** One that was lost is not opened again by its next statement: its place may be taken by now. */
  #idlestRecorder(): EngineConnection | undefined {
    this.#keep((one) => one.isOpen);
    return this.#recorders.toSorted((a, b) => a.load - b.load)[0];
  }

  #keep(stays: (connection: EngineConnection) => boolean): void {
    for (const one of this.#recorders) if (!stays(one)) void this.#closeWhenFree(one);
    this.#recorders = this.#recorders.filter(stays);
  }

  async #closeWhenFree(connection: EngineConnection): Promise<void> {
    this.#closing.add(connection);
    await connection.whenFree();
    await connection.close();
    this.#closing.delete(connection);
  }

  /** False while outcomes hold the claimer's connection. If one of the recorder's is idle by now, the two trade places. */
  #freeClaimer(): boolean {
    if (this.#claims > 0 || this.#claimer.load === 0) return true;
    const idle = this.#idlestRecorder();
    if (idle?.load !== 0) return false;
    this.#recorders = this.#recorders.map((one) => (one === idle ? this.#claimer : one));
    this.#claimer = idle;
    return true;
  }

  async #wait(): Promise<void> {
    this.#clashed();
    const cancel = realTime.timer(LONG_WAIT_MS, () => void this.#open(), true);
    await this.#waiting.wait();
    cancel();
  }

  #clashed(): void {
    if (!this.#stretch.isSet) this.#beginStretch();
    this.#clashes += 1;
    if (this.#clashes >= CLASHES_TO_OPEN) void this.#open();
  }

  #beginStretch(): void {
    this.#clashes = 0;
    this.#batches = 0;
    this.#stretch.set(STRETCH_MS, () => {
      // A place in a pooler is given up after each stretch: somebody may be waiting for it who has no other.
      this.#keep((one) => !one.isPooled && (one.load > 0 || this.#batches >= BATCHES_TO_KEEP));
      if (this.#recorders.length > 0) this.#beginStretch();
    });
  }

  /** Never rejects. */
  async #open(): Promise<void> {
    if (this.#opening || this.#recorders.length + this.#closing.size >= this.mostRecorders) return;
    if (!this.#claimer.isOpen || realTime.monotonicMs() < this.#openAgainMs) return;
    const connection = (this.#opening = this.connection());
    try {
      await connection.query({ text: 'select' });
      this.#recorders.push(connection);
      this.#beginStretch();
      this.#waiting.tell();
    } catch (error) {
      void connection.close();
      this.#didNotCome(error);
    } finally {
      this.#opening = undefined;
    }
  }

  #didNotCome(error: unknown): void {
    // An outage is told by those whose statements fail.
    if (this.#openAgainMs === Infinity || !this.#claimer.isOpen) return;
    this.#openAgainMs = realTime.monotonicMs() + OPEN_AGAIN_MS;
    if (!this.#warning.allows()) return;
    this.logger.warn(
      `a further connection for outcomes did not come: ${describeError(error).message}; they share one that is open, which is slower ` +
        'and loses nothing; allow each node the connections that docs/operations.md lists (said once)',
    );
  }
}
