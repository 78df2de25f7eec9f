/**
 * Turns an error from PostgreSQL, a pooler or a socket into a `StoreError`. The kind of that error says whether the
 * statement may have taken effect, and whether a retry can help. The whole PostgreSQL store classifies its errors here.
 */
import { driverMessage } from '../../../errors/driver-error.js';
import { asSentence, withFullStop } from '../../../errors/wording.js';
import { StoreError, type StoreFaultKind } from '../../../store/faults/store-fault.js';
import { UNCHECKED_GENERATION } from '../sql/generation.js';
import { tlsFixOf } from './tls-faults.js';

/** The fields of an error from pg, or from the QueryFailedError in which TypeORM wraps such an error. */
export interface DriverError {
  readonly message: string;
  readonly code?: string;
  /**
   * Only set if the error is a reply from a server or pooler. The value may be translated into the server's language.
   */
  readonly severity?: string;
  /** The function in PostgreSQL's source code that raised the error. Errors from poolers do not have this field. */
  readonly routine?: string;
  readonly constraint?: string;
  /** The system call that failed. Only socket errors have this field. */
  readonly syscall?: string;
}

/** The error codes for a socket that could not be opened, so the statement was never sent. */
const NOT_CONNECTED = new Set([
  'ECONNREFUSED',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EHOSTUNREACH',
  'ENETUNREACH',
  'ENOENT',
]);
/**
 * The SQLSTATEs with which a server rejects a new connection: a failed login, an unknown database, too many
 * connections, or a server that is still starting.
 */
const CONNECT_REJECTION_STATES = /^(28...|3D000|53300|57P03)$/;
/**
 * The SQLSTATEs that can mean that the session or the server is ending. 40003 is included too, and means that the
 * server itself does not know whether a COMMIT succeeded.
 */
const SESSION_END_STATES = /^(08...|25P03|25P04|40003|57P0.|58...|XX...)$/;
/** PgBouncer reports nearly all of its own errors as 08P01, and Supavisor reports them as XX000. */
const POOLER_STATES = new Set(['08P01', 'XX000']);
/**
 * Maps the message of a pooler to the SQLSTATE that PostgreSQL would use for the same problem. All of these messages
 * mean that the statement never reached a server. The patterns read messages, because a pooler uses one code for all causes.
 */
const POOLER_MESSAGES: readonly (readonly [RegExp, string])[] = [
  [
    /authentication failed|login rejected|no such user|user not found|(SSL|TLS) .*required|is insecure/i,
    '28000',
  ],
  [/no such database|database ".*" does not exist/i, '3D000'],
  [/unsupported startup parameter/i, '0A000'],
  [/query_wait_timeout|no more connections allowed|max client/i, '53300'],
  [/server login has been failing|cannot connect to server|client_login_timeout/i, '57P03'],
];
/** Maps SQLSTATEs to advice that is appended to the error message. */
const FIXES: readonly (readonly [RegExp, string])[] = [
  [/^28...$/, 'Check the user name and password of the database role.'],
  [/^ECONNREFUSED$/, 'Check the host and the port, and that PostgreSQL is running.'],
  [/^3D000$/, 'Create the database, or correct its name.'],
  [/^42501$/, 'Grant the database role the privileges that it needs to use the schema.'],
  [
    /^(42P07|42723)$/,
    "Give Ratchet a schema of its own with the option schema, or drop the leftovers of Ratchet's tables.",
  ],
  [/^22P05$/, 'Remove the character, or use a database with the encoding UTF8.'],
  [/^25P02$/, 'An earlier statement of this transaction has failed. Look for that error, and roll back.'],
  [
    /^26000$/,
    "Ratchet's prepared statement was removed, either by DEALLOCATE in a function or DO block, or by a pooler. " +
      'Try again. If you use a transaction, roll it back and run the whole transaction again.',
  ],
  [/^25006$/, 'Ratchet must write, so it needs the primary server and a transaction that is not READ ONLY.'],
  [
    /^(3F000|42P01|42703|42883)$/,
    'Check that the schema name is correct, and that its migrations have been run.',
  ],
];
/** The error codes for a socket that broke after it was opened, so the statement may have been sent. */
const CONNECTION_LOST = new Set(['ECONNRESET', 'EPIPE', 'ETIMEDOUT', 'ECONNABORTED', 'ERR_STREAM_DESTROYED']);

/** The fault kind for single SQLSTATEs. These entries take precedence over `BY_CLASS`. */
const BY_STATE: Readonly<Record<string, StoreFaultKind>> = {
  '40003': 'unknown',
  '08001': 'unavailable',
  '08004': 'unavailable',
  '08P01': 'fatal',
  '25006': 'unavailable',
  '25P03': 'unknown',
  '25P04': 'unknown',
  '26000': 'rolled_back',
  '55P03': 'unavailable',
  '55006': 'unavailable',
  '57014': 'unavailable',
  '57P03': 'unavailable',
  [UNCHECKED_GENERATION]: 'unavailable',
};

/** The fault kind for each SQLSTATE class, which is the first two characters of the code. */
const BY_CLASS: Readonly<Record<string, StoreFaultKind>> = {
  '08': 'unknown',
  '22': 'bad_row',
  '23': 'bad_row',
  '40': 'rolled_back',
  '53': 'unavailable',
  '54': 'bad_row',
  '57': 'unknown',
  '58': 'unavailable',
};

/**
 * The SQLSTATEs of a server that lacks resources. 53400 is left out, because a statement can exceed `temp_file_limit`
 * on a healthy server too.
 */
const LACK_OF_RESOURCES = /^(53[0-3]00|580[03]0)$/;
/**
 * The SQLSTATEs that sometimes mean that the server lacks resources. PostgreSQL reports an exceeded disk quota as an
 * internal error, a read-only file system as a missing privilege, and exhausted transaction ids as a program limit. A
 * "file not found" error can concern the server's own data files, or a file that a handler's SQL names. For these
 * codes, only the error's `routine` field shows whether the server or a single row is the cause.
 */
const MISLEADING_STATES = new Set(['XX000', '42501', '54000', '58P01', '58P02']);
const STORAGE_ROUTINES =
  /^(md(zero)?extend|mdwritev?|mdcreate|mdopenfork|GetNew(TransactionId|MultiXactId))$/;

/** True if a driver error says that the server lacks disk space, memory, connections or transaction ids. */
export function lacksResources(error: unknown): boolean {
  const { code = '', routine = '' } = readDriverError(error);
  return LACK_OF_RESOURCES.test(code) || (MISLEADING_STATES.has(code) && STORAGE_ROUTINES.test(routine));
}

/**
 * Returns the fault kind for the error of a statement. If nothing was sent yet, use {@link toConnectError} instead.
 *
 * An error that ends the session gets the kind `unknown`, because it does not say whether the last statement was
 * committed. The exception is an error with which the server rejects a new connection.
 */
export function classifyFault(error: unknown): StoreFaultKind {
  const fault = readDriverError(error);
  if (fault.code === 'STORE_FAULT') return (error as StoreError).kind;
  return endsSession(fault) && !CONNECT_REJECTION_STATES.test(stateOf(fault)) ? 'unknown' : byCode(fault);
}

/**
 * True if the server rejected a statement and kept the session open. The code can be anything, because a trigger can
 * raise any SQLSTATE.
 */
export function isRefusal(error: unknown): boolean {
  const fault = readDriverError(error);
  const { severity, code = '' } = fault;
  if (severity === undefined || endsSession(fault)) return false;
  // A server that is not set to English translates the severity "ERROR". In that case, only the SQLSTATE shows whether
  // the session has ended.
  return severity === 'ERROR' || !SESSION_END_STATES.test(code);
}

/**
 * Decides whether a statement was rejected because of the data in a row, or because of how the database is set up. A
 * RAISE in a trigger and a row security policy always concern a row, regardless of their code.
 */
function refusalOf({ code = '', routine }: DriverError): 'row' | 'set_up' {
  const isAboutRow = routine === 'exec_stmt_raise' || routine === 'ExecWithCheckOptions';
  return isAboutRow || !/^(3F|42)/.test(code) ? 'row' : 'set_up';
}

function endsSession(fault: DriverError): boolean {
  const { severity, syscall, code = '' } = fault;
  const socketBroke = syscall === 'read' || syscall === 'write' || code.startsWith('ERR_SSL_');
  return socketBroke || severity === 'FATAL' || severity === 'PANIC' || isFromPooler(fault);
}

function isFromPooler({ code = '', routine }: DriverError): boolean {
  return POOLER_STATES.has(code) && routine === undefined;
}

/**
 * Returns the code by which an error is classified. A pooler's error is translated by its message. If the message is
 * not recognized, the error counts as a connection failure (08006).
 */
function stateOf(fault: DriverError): string {
  // A database with `allow_connections = false` is closed for maintenance, but rejects a connection with a general code.
  if (fault.code === '55000' && fault.routine === 'CheckMyDatabase') return '57P03';
  if (!isFromPooler(fault)) return fault.code ?? '';
  return POOLER_MESSAGES.find(([pattern]) => pattern.test(fault.message))?.[1] ?? '08006';
}

function byCode(fault: DriverError): StoreFaultKind {
  const { message, constraint, routine, syscall } = fault;
  const code = stateOf(fault);
  if (code === '') return byMessage(message);
  if (NOT_CONNECTED.has(code) || syscall === 'connect') return 'unavailable';
  if (CONNECTION_LOST.has(code)) return 'unknown';
  if (lacksResources(fault)) return 'unavailable';
  // A row that fits no partition is a check violation that names no constraint.
  if (code === '23514' && !constraint) return 'missing_partition';
  // A prepared statement fails once if a migration has changed the type of its result. Prisma omits the routine.
  if (code === '0A000' && (routine ? routine === 'RevalidateCachedQuery' : /cached plan/.test(message)))
    return 'rolled_back';
  return BY_STATE[code] ?? (/^[0-9A-Z]{5}$/.test(code) ? BY_CLASS[code.slice(0, 2)] : undefined) ?? 'fatal';
}

/** Classifies an error by its message, because pg, its pool and TypeORM report a lost connection without a code. */
function byMessage(message: string): StoreFaultKind {
  if (
    /when trying to connect|connection timeout|timeout expired|not established|not connected/i.test(message)
  ) {
    return 'unavailable';
  }
  if (/connection terminated|not queryable|client was closed|read timeout|connection error/i.test(message)) {
    return 'unknown';
  }
  return 'fatal';
}

/**
 * Converts the error of a statement to a {@link StoreError}, whose `cause` is a copy without the statement's values. The store's own errors
 * are returned unchanged.
 */
export function toStoreError(error: unknown): StoreError {
  const fault = readDriverError(error);
  if (fault.code === 'STORE_FAULT' || fault.code === 'STORE_CLOSED') return error as StoreError;
  const kind = classifyFault(error);
  const refused = isRefusal(error) ? refusalOf(fault) : undefined;
  const what = refused ? 'The database rejected a statement' : whatHappened(kind, stateOf(fault));
  return new StoreError(kind, buildMessage(what, fault), fault.code, { cause: error, refused });
}

/**
 * Converts an error that happened before a statement was sent to a {@link StoreError}. The kind is never `unknown` or
 * `bad_row`, because the database has not received any row.
 */
export function toConnectError(error: unknown): StoreError {
  const fault = readDriverError(error);
  if (fault.code === 'STORE_FAULT' || fault.code === 'STORE_CLOSED') {
    const own = error as StoreError;
    if (own.kind !== 'unknown') return own;
    return new StoreError('unavailable', own.message, own.sourceCode, { cause: error });
  }
  const kind = ['fatal', 'bad_row'].includes(byCode(fault)) ? 'fatal' : 'unavailable';
  const what =
    fault.severity === undefined ? 'The database cannot be reached' : 'The database refused the connection';
  return new StoreError(kind, buildMessage(what, fault), fault.code, { cause: error });
}

/**
 * Creates the error for a connection that is known to lead to a read-only server, before any write has been tried.
 *
 * @param connection - Describes the connection, such as `a connection of the pool`. The message starts with this.
 */
export function readOnlyFault(connection: string): StoreError {
  return new StoreError(
    'unavailable',
    `STORE_FAULT: ${asSentence(`${connection} leads to a read-only server (25006)`)} ` +
      'After a failover, this is the old primary. Ratchet needs the current primary.',
    '25006',
  );
}

function whatHappened(kind: StoreFaultKind, code: string): string {
  if (kind === 'unknown') return 'The connection to the database was lost';
  if (code === '' ? kind === 'unavailable' : NOT_CONNECTED.has(code)) return 'The database cannot be reached';
  return CONNECT_REJECTION_STATES.test(code)
    ? 'The database refused the connection'
    : 'The database rejected a statement';
}

function buildMessage(what: string, fault: DriverError): string {
  const { code } = fault;
  const message = driverMessage(fault);
  const byState = FIXES.find(([state]) => state.test(stateOf(fault)))?.[1];
  const fix = lacksResources(fault) ? undefined : (tlsFixOf(fault) ?? byState);
  const cause = withFullStop(code === undefined ? message : `${message} (${code})`);
  return `STORE_FAULT: ${what}: ${cause}${fix === undefined ? '' : ` ${fix}`}`;
}

function readDriverError(error: unknown): DriverError {
  const outer = (typeof error === 'object' && error !== null ? error : {}) as Record<string, unknown>;
  const inner = (outer['driverError'] ?? {}) as Record<string, unknown>;
  const text = (field: keyof DriverError): string | undefined => {
    const value = outer[field] ?? inner[field];
    return typeof value === 'string' ? value : undefined;
  };
  return {
    message: text('message') ?? (typeof error === 'string' ? error : 'no reason given'),
    code: text('code'),
    severity: text('severity'),
    routine: text('routine'),
    constraint: text('constraint'),
    syscall: text('syscall'),
  };
}
