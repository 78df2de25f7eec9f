/**
 * Lets other jobs pass a backlog of workflows whose code no longer fits. `NodeLimits` sends each admission through this class.
 * Every such workflow needs its permits for one replay before it is held, and goes first because it continues after a wait.
 * So after a hold, an admission first asks for the jobs of the other handlers. The held handler waits for one admission at most.
 */
import type { AdmissionAnswer, AdmissionRequest } from '../../store/limits/limit-store.js';

export class HeldBacklog {
  /** The job names that were held since the last admission for the other handlers. */
  readonly #heldNames = new Set<string>();

  /** @param limited - The handlers of this node that have limits, by job name. */
  constructor(private readonly limited: ReadonlyMap<string, unknown>) {}

  /** Notes that a job with limits was held. */
  add(name: string): void {
    this.#heldNames.add(name);
  }

  async admit(
    request: AdmissionRequest,
    send: (request: AdmissionRequest) => Promise<AdmissionAnswer>,
  ): Promise<AdmissionAnswer> {
    const handlers = this.#takeOtherHandlers(request);
    if (!handlers) return await send(request);
    const answer = await send({ ...request, handlers });
    // The reply says nothing about the jobs of the held handlers, so the bucket must ask again.
    if (answer.claimed.length > 0 || answer.busy) return { ...answer, nextDueInMs: 0 };
    return await send(request);
  }

  /** Returns the handlers that go first, or `undefined` if the request is to be sent as it is. */
  #takeOtherHandlers({ want, handlers }: AdmissionRequest): AdmissionRequest['handlers'] | undefined {
    if (this.#heldNames.size === 0 || want === 0) return undefined;
    const others = handlers.filter(({ name }) => !this.#heldNames.has(name));
    if (others.length === handlers.length || !others.some(({ name }) => this.limited.has(name)))
      return undefined;
    this.#heldNames.clear();
    return others;
  }
}
