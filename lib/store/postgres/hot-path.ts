import {
  type BucketRef,
  type ClaimedJob,
  type ExchangeAnswer,
  type ExchangeRequest,
  type NewJob,
} from '../job-store.js';
import { type Row } from '../sql-client.js';
import { type Call } from './connections/engine-connection.js';
import { type MakeStatement, type PostgresSession } from './postgres-session.js';
import { decodeClaimedJobs } from './statements/claimed-job.js';
import {
  decodeExchange,
  exchangeStatement,
  type ExchangeStatement,
  lockBucket,
} from './statements/exchange/exchange.js';
import { exchangeParameters, type ExchangeShape, shapeName, shapeOf } from './statements/exchange/request.js';
import { insertClaimed, insertClaimedChildren } from './statements/insert-claimed.js';
import { insertRows, isLarge, parentParameters } from './statements/insert-jobs.js';

/** Sends what the two loops of a worker ask for, each on its connection. */
export class HotPath {
  /** By shape, each made once. */
  readonly #statements = new Map<string, MakeStatement>();

  constructor(
    private readonly session: PostgresSession,
    private readonly inlinePayloadBytes: number,
  ) {}

  async exchange(given: ExchangeRequest): Promise<ExchangeAnswer> {
    const request = given.settle.length + given.progress.length > 0 ? await this.#storable(given) : given;
    return decodeExchange(request, await this.#send(request));
  }

  async insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    const { session, inlinePayloadBytes } = this;
    // A large payload would keep claims waiting.
    if (jobs.some((job) => isLarge(job, inlinePayloadBytes))) return [];
    const fenced = jobs.some(({ parent }) => parent);
    const [row] = await session.engine.loops.claimAtOnce({
      statement: session.statement(fenced ? insertClaimedChildren : insertClaimed),
      parameters: [
        session.offsetMs,
        insertRows(jobs, inlinePayloadBytes),
        bucket.id,
        bucket.epoch,
        ...(fenced ? parentParameters(jobs) : []),
      ],
    });
    return decodeClaimedJobs(row?.['jobs'], bucket.lane);
  }

  #send(request: ExchangeRequest): Promise<Row[]> {
    const { service, loops } = this.session.engine;
    const shape = shapeOf(request);
    const alone = (): Call[] => [this.#call(request, shape)];
    // One that waits for locked rows must hold up neither loop.
    if (shape.wait) return service.send(alone);
    if (!shape.lock) return shape.check ? loops.claim(alone) : loops.record(alone);
    const lock = {
      statement: this.session.statement(lockBucket),
      parameters: [request.bucket.id, request.bucket.epoch],
    };
    return loops.claim((pipelined) =>
      pipelined ? [lock, this.#call(request, { ...shape, lock: false })] : alone(),
    );
  }

  #call(request: ExchangeRequest, shape: ExchangeShape): Call {
    const name = shapeName(shape);
    const make = this.#statements.get(name) ?? ((schema: string) => exchangeStatement(schema, shape));
    this.#statements.set(name, make);
    const statement = this.session.statement(make) as ExchangeStatement;
    return { statement, parameters: exchangeParameters(request, this.session.offsetMs, statement) };
  }

  async #storable(request: ExchangeRequest): Promise<ExchangeRequest> {
    const { encoding, byService } = this.session;
    const settle = await encoding.clean(request.settle, byService);
    return { ...request, settle, progress: await encoding.clean(request.progress, byService) };
  }
}
