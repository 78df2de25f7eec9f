/**
 * Runs a handler's call to Ratchet, and holds what is needed to record that call. Until a job has its first step, its
 * context collects the calls in `EarlyCalls`. Most jobs never have a step, so that must cost little time and memory.
 */
import { isRatchetError } from '../../errors/catalogue.js';
import { BusinessKeyHeldError } from '../../errors/enqueue-errors.js';
import { currentJob } from '../../jobs/current-job.js';
import type {
  CallersTenant,
  CallIdentity,
  CallNote,
  CallRecorder,
  ReplayableCall,
} from '../../jobs/replayable-call.js';
import { hashOfJson, hashOfTexts } from '../../jobs/values/payload-hash.js';
import type { MaybePromise } from '../../support/timing/maybe-promise.js';

export const MAX_CALLS = 10_000;
/** The number of jobs whose handles are recorded for one workflow. One `enqueueMany` can have many. */
export const MAX_HANDLES = 100_000;
/** Hashing is put off until the job has a step, unless the payloads in memory would exceed this total length. */
const MAX_KEPT_LENGTH = 1_000_000;

/** A taken business key is an answer on which a handler may act, so a replay must get that error too. */
export interface NoteOrRefusal extends CallNote {
  readonly held?: Pick<
    BusinessKeyHeldError,
    'businessKey' | 'holder' | 'running' | 'items' | 'redriven' | 'holderName'
  >;
}

export class StartedCall {
  /** Resolves when the call has ended, and never rejects. Undefined from then on. */
  pending: Promise<void> | undefined;
  note: NoteOrRefusal | undefined;
  readonly tenant: CallersTenant;
  #identity: CallIdentity;
  #hash: string | undefined;
  /** A hash of the number of payloads, and of the words in them. */
  #wording: string | undefined;

  constructor(identity: CallIdentity) {
    this.#identity = identity;
    this.tenant = identity.tenant;
  }

  /** Equal for the calls that differ at most in the numbers, times and ids of their payloads. */
  get group(): string {
    const { kind, name, keys, tenant } = this.#identity;
    this.hash();
    return JSON.stringify([kind, name, keys, tenant, this.#wording]);
  }

  /** Returns the hash of everything but the tenant, and frees the payloads. */
  hash(): string | undefined {
    const { kind, name, keys, inputs, isChild } = this.#identity;
    if (!inputs) return this.#hash;
    this.#identity = { ...this.#identity, inputs: undefined };
    this.#wording = hashOfTexts([String(inputs.length), ...inputs.map(wordsIn)]).slice(0, 12);
    this.#hash = isChild
      ? hashOfJson(name, inputs.join()) + keys
      : hashOfTexts([kind, name, keys].concat(inputs));
    return this.#hash;
  }

  run<Answer>(call: ReplayableCall<Answer>): Promise<Answer> {
    let kept: MaybePromise<CallNote | undefined>;
    const answer = call.run((note) => void (kept = note));
    const end = (note: NoteOrRefusal | undefined): void => {
      this.note = note;
      this.pending = undefined;
    };
    this.pending = answer.then(() => kept, refusalOf).then(end, () => end(undefined));
    return answer;
  }
}

/** Returns the answer that an earlier execution got, or throws the error that it got. */
export async function recordedAnswer<Answer>(
  call: ReplayableCall<Answer>,
  note: NoteOrRefusal,
): Promise<Answer> {
  if (!note.held) return await call.answerOf(note);
  const { businessKey, holder, running, items, redriven, holderName } = note.held;
  const holderIs = holder && holder === currentJob()?.jobId ? 'caller' : undefined;
  throw new BusinessKeyHeldError(
    businessKey,
    holder,
    running,
    items,
    redriven,
    running,
    holderName,
    holderIs,
  );
}

/** Limits the calls that are recorded for one job. */
export class CallQuota {
  /** True if a call did not fit, and a replay would create its job or signal again. */
  isExceeded = false;
  #calls = 0;
  #handles = 0;

  /** Counts a call and returns true, or returns false if the call does not fit. */
  admit({ kind, inputs, isSafeToRepeat }: CallIdentity): boolean {
    const handles = kind === 'jobs' ? (inputs?.length ?? 0) : 1;
    const fits = this.#calls < MAX_CALLS && this.#handles + handles <= MAX_HANDLES;
    if (fits) this.count(handles);
    else if (!isSafeToRepeat) this.isExceeded = true;
    return fits;
  }

  count(handles: number): void {
    this.#calls += 1;
    this.#handles += handles;
  }
}

/** The calls that a handler makes before its job's first step. Nothing is stored unless that step comes. */
export class EarlyCalls implements CallRecorder {
  readonly started: StartedCall[] = [];
  readonly quota = new CallQuota();
  #length = 0;

  makeOnce<Answer>(call: ReplayableCall<Answer>): Promise<Answer> {
    if (!this.quota.admit(call.identity)) return call.run();
    const started = new StartedCall(call.identity);
    for (const input of call.identity.inputs ?? []) this.#length += input.length;
    if (this.#length > MAX_KEPT_LENGTH) started.hash();
    this.started.push(started);
    return started.run(call);
  }
}

/** Finds each e-mail address, and each other run of letters and digits. */
const TOKEN = /[\p{L}\p{N}_.+-]{1,64}@[\p{L}\p{N}.-]+|[\p{L}\p{N}_-]+/gu;
/** A number, a random id or a part of a printed date may be new in each replay. */
const CHANGING_TOKEN =
  /\d|^[\w-]{16,}$|^(Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|[AP]M)$/;

/** Returns the words of a payload. A payload with other words, such as another recipient, asks for other work. */
function wordsIn(json: string): string {
  const tokens = json.match(TOKEN) ?? [];
  return tokens
    .filter((token) => token.includes('@') || !CHANGING_TOKEN.test(token))
    .sort()
    .join();
}

function refusalOf(error: unknown): NoteOrRefusal | undefined {
  if (!isRatchetError(error, 'BUSINESS_KEY_HELD')) return undefined;
  const { businessKey, holder, running, items, redriven, holderName } = error;
  return { held: { businessKey, holder, running, items, redriven, holderName } };
}
