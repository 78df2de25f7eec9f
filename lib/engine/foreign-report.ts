import { escapeControls } from '../errors/show-value.js';
import { type ForeignStream } from '../store/job-store.js';
import { type LineLogger } from '../logging/line-logger.js';

/** Names that are made up of ids must not fill the memory. */
const MOST_REMEMBERED = 10_000;

/** Says that due jobs have no handler on this node: each name of a lane once, when it is first seen. */
export class ForeignReport {
  readonly #told = new Set<string>();

  constructor(private readonly logger: LineLogger) {}

  tell(lane: string, streams: readonly ForeignStream[]): void {
    const seen = new Set(streams.flatMap((stream) => stream.names));
    const fresh = [...seen].filter((name) => !this.#told.has(`${lane}\n${name}`));
    if (fresh.length === 0) return;
    if (this.#told.size > MOST_REMEMBERED) this.#told.clear();
    for (const name of fresh) this.#told.add(`${lane}\n${name}`);
    const names = fresh.sort().map(escapeControls).join(', ');
    const jobs = streams.reduce((sum, stream) => sum + stream.foreign, 0);
    this.logger.warn(
      `lane "${lane}": due jobs that this node has no handler for (or only an older version of it) are passed over: ` +
        `${names} (${jobs} or more in all); run a node that has their handlers, give them a lane of their own, or cancel them`,
    );
  }
}
