/**
 * Declares the inbox of a business key, which holds the signals of `signalOrStart`. `StepStore` has its methods.
 *
 * An inbox belongs to a job name and a business key, and outlives the jobs that hold that key. The live job with that name
 * and key reads the inbox, and each signal is read only once. A sender only appends, so an open transaction blocks no reader.
 */
import { hash } from 'node:crypto';

/** The `ref` and the `source` of a signal in an inbox start with this text. */
export const IN_INBOX = '@inbox ';

/** One call of `checkInboxes` for all inboxes reads about this many signals. */
export const INBOX_PAGE = 1_000;

/** The `offered` of a signal whose own job has ended without waiting for that signal. */
export const NEVER_AWAITED = 'never awaited';

export interface InboxSignal {
  /** The job name. */
  readonly name: string;
  /** The business key as it is stored. */
  readonly businessKey: string;
  readonly signal: string;
  /** A UUID. A signal whose identity is already stored is a repeat, and is dropped. */
  readonly identity: string;
  /** The sender's tenant. A job of another tenant does not read the signal. */
  readonly tenant?: string | undefined;
  /** The payload as JSON text. */
  readonly payload: string;
  /** The job to enqueue if the key has no live job, as JSON text. A store does not read this value. */
  readonly start: string;
  /**
   * Decides which job the signal is for.
   *
   * - `holder`: the live job with the key, the name and the tenant. Without such a job, nothing is stored.
   * - `{ id }`: this job, if it is live and has the key. If it is not, the signal is stored for the key's next job, or
   *   with `orNothing` not at all.
   */
  readonly to: 'holder' | { readonly id: string; readonly orNothing?: true };
}

export type InboxesToCheck = { readonly inboxes: readonly string[] } | { readonly after: string | undefined };

/** An inbox whose unread signals are not set aside, although its key has no live job. */
export interface UnheldInbox extends Pick<InboxSignal, 'name' | 'businessKey' | 'start'> {
  readonly inbox: string;
  /** The identity of the newest such signal, which also supplies `start`, `jobId` and `offered`. */
  readonly newest: string;
  /** The job that was to read the signal. Undefined if that job had ended or begun its undo before the signal came. */
  readonly jobId: string | undefined;
  /** A text that changes when a signal is read or added. See `backlogOf`. */
  readonly backlog: string;
  /** The `backlog` for which a job was last started, or `NEVER_AWAITED`. */
  readonly offered: string | undefined;
  /** Set if `start` cannot be decrypted. */
  readonly unreadable?: Error;
}

/** Says what has become of the unread signals of an inbox. A change with `newest` leaves out the signals that came later. */
export type InboxChange =
  /** A job was started for the signal `newest`. Nothing changes if that signal is read or set aside. */
  | (Pick<UnheldInbox, 'inbox' | 'newest'> & { readonly startedId: string; readonly offered: string })
  /**
   * The signals of an `UnheldInbox` are set aside: they start no job, but the key's next job reads them. The signal `newest`
   * is not set aside if its `jobId` or `offered` has changed, because a job has then taken over the inbox.
   */
  | Pick<UnheldInbox, 'inbox' | 'newest' | 'jobId' | 'offered'>
  /**
   * A job that was redriven becomes the `jobId` of the newest unread signal, which is no longer set aside. Before that, the
   * signals that its waits in `forgotten` have read become unread again, if the claim `claimSeq` is still held.
   */
  | {
      readonly inbox: string;
      readonly redrivenId: string;
      readonly offered: string;
      readonly forgotten?: { readonly claimSeq: string; readonly steps: readonly string[] };
    };

/** Returns the id of an inbox, which is a UUID. */
export function inboxOf(name: string, businessKey: string): string {
  return uuidOf([name, businessKey]);
}

/** Returns the `identity` of a signal to which its sender has given this id. */
export function inboxIdentityOf(
  { name, businessKey, tenant, signal }: Pick<InboxSignal, 'name' | 'businessKey' | 'tenant' | 'signal'>,
  id: string,
): string {
  return uuidOf([name, businessKey, tenant, signal, id]);
}

/** @param count - The number of unread signals, of which at most `INBOX_PAGE` are counted. */
export function backlogOf(oldestIdentity: string, count: number): string {
  return `${oldestIdentity} ${count}`;
}

function uuidOf(parts: readonly unknown[]): string {
  return hash('sha256', JSON.stringify(parts)).replace(
    /^(.{8})(.{4})(.{4})(.{4})(.{12}).*/,
    '$1-$2-$3-$4-$5',
  );
}
