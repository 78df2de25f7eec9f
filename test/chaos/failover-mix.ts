/**
 * A seeded mix of all kinds of jobs, sent without pause through a failover, and the check of the database that survives.
 * The check knows what each job must have written from the program in its payload, so it also covers jobs whose enqueue was in doubt.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type JobDefinition, RecurringScheduler } from 'nestjs-ratchet';
import {
  type Action,
  type FailoverFleet,
  Flow,
  insist,
  type JobRow,
  Limited,
  Ordered,
  type Payload,
  Signal,
  Transactional,
} from './failover-fleet.js';
import { Random } from '../support/random.js';

const SCHEDULE = 'every second';

export class FailoverMix {
  /** The ids of the jobs whose enqueue has resolved, in order. */
  readonly acknowledged: string[] = [];
  readonly #signaled = new Set<string>();
  readonly #signals: Promise<void>[] = [];
  readonly #random: Random;
  #sending: Promise<void> | undefined;
  #isStopped = false;

  constructor(
    private readonly fleet: FailoverFleet,
    seed: number,
  ) {
    this.#random = new Random(seed);
  }

  async start(): Promise<void> {
    const payload: Payload = { program: [{ do: 'insert', name: SCHEDULE }] };
    // The jobs of a schedule have no retries by default, and the failover may cut off a transaction.
    await this.#recurring.create({ id: SCHEDULE, every: '1s', job: Transactional, payload, maxRetries: 50 });
    this.#sending = this.#send();
  }

  /**
   * Stops the load, and sends the signals that jobs still need. Unless `mayHaveLostSignals`, an acknowledged signal is not sent again,
   * so its job stays waiting if the signal was lost.
   */
  async stop({ mayHaveLostSignals }: { mayHaveLostSignals: boolean }): Promise<void> {
    this.#isStopped = true;
    await this.#sending;
    await Promise.all(this.#signals);
    await insist(() => this.#recurring.pause(SCHEDULE));
    for (const { id, payload } of await readJobs(this.fleet))
      if (needsSignal(payload) && (mayHaveLostSignals || !this.#signaled.has(id)))
        await insist(() => this.#signal(id));
  }

  /** Ends the load of a test that has failed. */
  abort(): void {
    this.#isStopped = true;
  }

  get #recurring(): RecurringScheduler {
    return this.fleet.client.get(RecurringScheduler);
  }

  async #send(): Promise<void> {
    for (let number = 0; !this.#isStopped; number += 1) {
      const [job, payload] = drawJob(this.#random, number);
      const signalInMs = this.#random.integer(0, 600);
      // An enqueue that the failover rejects is in doubt: its job may exist or not.
      const handle = await this.fleet.scheduler.enqueue(job, payload).catch(() => undefined);
      if (handle) this.acknowledged.push(handle.id);
      if (handle && needsSignal(payload))
        this.#signals.push(sleep(signalInMs).then(() => this.#signal(handle.id).catch(() => {})));
      await sleep(15);
    }
  }

  async #signal(id: string): Promise<void> {
    await this.fleet.scheduler.signal(Signal, 'approved', { key: id, id });
    this.#signaled.add(id);
  }
}

function drawJob(random: Random, number: number): [JobDefinition<Payload>, Payload] {
  const ms = (): number => random.integer(0, 400);
  const transfer = (...between: Action[]): Action[] => [
    { do: 'call', name: 'quote', ms: ms() },
    { do: 'book', name: 'debit', undoable: true },
    { do: 'call', name: 'bank', ms: random.integer(0, 1_500) },
    ...between,
    { do: 'book', name: 'credit', undoable: true },
  ];
  const child: Action[] = [
    { do: 'work', ms: ms() },
    { do: 'book', name: 'child' },
  ];
  const beside = (wait: Action): Action => ({
    do: 'parallel',
    actions: [wait, { do: 'call', name: 'beside', ms: random.integer(0, 1_500) }],
  });
  const key = random.one(['a', 'b', 'c']);
  return random.one<[JobDefinition<Payload>, Payload]>([
    [Flow, { program: [{ do: 'work', ms: ms() }] }],
    [Flow, { program: [{ do: 'stumble', until: 3 }] }],
    [
      Transactional,
      {
        program: [
          { do: 'insert', name: 'paid' },
          { do: 'work', ms: ms() },
        ],
      },
    ],
    [Flow, { program: transfer() }],
    [Flow, { program: transfer(beside({ do: 'sleep', name: 'nap', ms: 1_000 + ms() })) }],
    [Flow, { program: transfer(beside({ do: 'signal', name: 'approval' })) }],
    [Flow, { program: transfer({ do: 'signal', name: 'approval' }) }],
    [Flow, { program: transfer({ do: 'signal', name: 'silence', timeoutMs: 500 + ms() }) }],
    [Flow, { program: transfer({ do: 'batch', name: 'batch', count: 3, child }) }],
    [Flow, { program: transfer({ do: 'enqueue', name: 'one child', child }) }],
    [Flow, { program: [...transfer(), { do: 'fail' }] }],
    [
      Ordered,
      {
        key,
        program: [
          { do: 'work', ms: ms() / 4 },
          { do: 'book', name: `${key} ${number}` },
        ],
      },
    ],
    [
      Limited,
      {
        program: [
          { do: 'work', ms: ms() / 4 },
          { do: 'book', name: 'limited' },
        ],
      },
    ],
  ]);
}

const flatten = (program: readonly Action[]): Action[] =>
  program.flatMap((action) => (action.do === 'parallel' ? action.actions : [action]));

const needsSignal = ({ program }: Payload): boolean =>
  flatten(program).some((action) => action.do === 'signal' && action.timeoutMs === undefined);

interface Job extends JobRow {
  readonly payload: Payload;
  readonly parent: string | null;
  readonly isDueNever: boolean;
}

interface Entry {
  readonly job: string;
  readonly entry: string;
  readonly quote: string | null;
}

function readJobs(fleet: FailoverFleet): Promise<Job[]> {
  return fleet.rig.query<Job>(
    `select id, status, result, error, payload, parent_id as parent,
            scheduled_at > '9000-01-01' and not exists (select from ratchet.step_wait w where w.job_id = j.id) as "isDueNever"
       from ratchet.jobs j`,
  );
}

/** Says in what ways the database differs from every state that a plain crash could have left. `mustExist` holds job ids. */
export async function findViolations(fleet: FailoverFleet, mustExist: readonly string[]): Promise<string[]> {
  const jobs = await readJobs(fleet);
  const ledger = await fleet.rig.query<Entry>('select job, entry, quote from ledger order by no');
  const ids = new Set(jobs.map(({ id }) => id));
  const isOccurrence = ({ entry }: Entry): boolean => /^\d{4}-/.test(entry);
  const claims = fleet.events('begin').map(({ job, seq }) => `${job} with claimSeq ${seq}`);
  return [
    ...mustExist.filter((id) => !ids.has(id)).map((id) => `The acknowledged job ${id} is gone.`),
    ...repeated(jobs.map(({ id }) => id)).map((id) => `Job ${id} exists twice.`),
    ...ledger
      .filter(({ job }) => !ids.has(job))
      .map(({ job }) => `Job ${job} has ledger entries, but does not exist.`),
    ...jobs.flatMap((job) =>
      checkJob(
        job,
        ledger.filter((entry) => entry.job === job.id),
        jobs.filter(({ parent }) => parent === job.id).length,
      ).map((fault) => `Job ${job.id} ${fault}. Its program is ${JSON.stringify(job.payload.program)}.`),
    ),
    ...repeated(ledger.filter(isOccurrence).map(({ entry }) => entry)).map(
      (at) => `The occurrence of ${at} committed twice.`,
    ),
    ...(ledger.some(isOccurrence) ? [] : ['The schedule never ran.']),
    ...repeated(claims).map((claim) => `Two executions ran job ${claim}.`),
    ...checkOrder(ledger),
    ...fleet.events('unhandledRejection').map(({ reason }) => `A node had an unhandled rejection: ${reason}`),
    ...fleet.workers
      .filter(({ alive }) => !alive)
      .map(({ nodeId, log }) => `${nodeId} ended: ${log.join('\n')}`),
  ];
}

function checkJob(job: Job, entries: readonly Entry[], children: number): string[] {
  const actions = flatten(job.payload.program);
  const fails = actions.some((action) => action.do === 'fail');
  if (
    job.status !== (fails ? 'failed' : 'succeeded') ||
    (fails && !job.error?.includes('permanently on purpose'))
  )
    return [
      `is ${job.status}${job.isDueNever ? ' and due in the year 9999 without a wait' : ''}, with the error ${job.error}`,
    ];

  const faults: string[] = [];
  const compare = (what: string, found: unknown, expected: unknown): void => {
    const [foundText, expectedText] = [JSON.stringify(found), JSON.stringify(expected)];
    if (foundText !== expectedText) faults.push(`has ${what} ${foundText} instead of ${expectedText}`);
  };
  const written = actions.flatMap((action) =>
    action.do === 'book' || action.do === 'insert' ? [action.name] : [],
  );
  const undone = fails ? written.map((name) => `undo ${name}`).reverse() : [];
  const found = entries.map(({ entry }) => (written[0] === SCHEDULE ? SCHEDULE : entry));
  compare('the ledger entries', found, [...written, ...undone]);
  // Two executions that each wrote a part of the entries would have used different quotes.
  const quote = fails ? entries[0]?.quote : (job.result?.['quote'] ?? null);
  compare(
    'the quotes',
    entries.map((entry) => entry.quote),
    entries.map(() => quote),
  );
  for (const action of actions) {
    if (action.do === 'signal')
      compare('the signal', job.result?.[action.name], action.timeoutMs ? null : 'approved');
    if (action.do === 'batch')
      compare('the children', [children, job.result?.[action.name]], [action.count, action.count]);
    if (action.do === 'enqueue') compare('the children', children, 1);
  }
  return faults;
}

/** An ordered job's entry is its key and a number that grows with each enqueue. */
function checkOrder(ledger: readonly Entry[]): string[] {
  const lastOfKey = new Map<string, number>();
  return ledger.flatMap(({ entry }) => {
    const [, key, number] = /^(\w) (\d+)$/.exec(entry) ?? [];
    if (key === undefined) return [];
    const last = lastOfKey.get(key) ?? -1;
    lastOfKey.set(key, Number(number));
    return Number(number) > last ? [] : [`The ordered job "${entry}" committed after "${key} ${last}".`];
  });
}

function repeated(values: readonly string[]): string[] {
  return values.filter((value, index) => values.indexOf(value) !== index);
}
