/** Turns errors of PostgreSQL, poolers and sockets into a `StoreError` that says what is known of the statement. */
import { StoreError, type StoreFaultKind } from '../../../store/store-fault.js';
import { UNCHECKED_GENERATION } from '../failover/generation.js';
import { tlsFixOf } from './tls-faults.js';

/** What drivers put on their errors: pg itself, and TypeORM's QueryFailedError around it. */
export interface DriverError {
  readonly message: string;
  readonly code?: string;
  /** Of an answer, in the language of whoever gave it. */
  readonly severity?: string;
  /** Where in its source PostgreSQL raised it. Poolers name none. */
  readonly routine?: string;
  readonly constraint?: string;
  /** Of a socket's error. */
  readonly syscall?: string;
}

/** The socket could not be opened: the statement was never sent. */
const NOT_CONNECTED = new Set([
  'ECONNREFUSED',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EHOSTUNREACH',
  'ENETUNREACH',
  'ENOENT',
]);
/** Refused while connecting: a login, a database, a server that starts or is full. */
const AT_CONNECT = /^(28...|3D000|53300|57P03)$/;
/** SQLSTATEs of sessions and servers that end, and of a COMMIT whose end the server itself does not know. */
const OF_AN_END = /^(08...|25P03|25P04|40003|57P0.|58...|XX...)$/;
/** PgBouncer gives the first to nearly everything, Supavisor the second. */
const OF_POOLERS = new Set(['08P01', 'XX000']);
/** What PostgreSQL would have said, where a pooler's words show that nothing reached a server. */
const POOLER_WORDS: readonly (readonly [RegExp, string])[] = [
  [
    /authentication failed|login rejected|no such user|user not found|(SSL|TLS) .*required|is insecure/i,
    '28000',
  ],
  [/no such database|database ".*" does not exist/i, '3D000'],
  [/unsupported startup parameter/i, '0A000'],
  [/query_wait_timeout|no more connections allowed|max client/i, '53300'],
  [/server login has been failing|cannot connect to server|client_login_timeout/i, '57P03'],
];
/** What a person can do, where the SQLSTATE knows. */
const MENDS: readonly (readonly [RegExp, string])[] = [
  [/^28...$/, "check the role's login and password"],
  [/^3D000$/, 'create the database, or correct its name'],
  [/^42501$/, 'grant the role what it needs to use the schema'],
  [
    /^(42P07|42723)$/,
    'give Ratchet a schema of its own (the option schema), or drop what is left of its tables',
  ],
  [/^22P05$/, 'leave the character out, or use a database in UTF8'],
  [/^25P02$/, 'an earlier statement of this transaction has failed: look for its error, and roll back'],
  [/^25006$/, 'Ratchet has to write: it needs the primary server, and a transaction that is not READ ONLY'],
  [/^(3F000|42P01|42703|42883)$/, 'check the name of the schema, and that its migrations have been run'],
];
/** The socket was lost on the way. */
const CONNECTION_LOST = new Set(['ECONNRESET', 'EPIPE', 'ETIMEDOUT', 'ECONNABORTED', 'ERR_STREAM_DESTROYED']);

/** Exact SQLSTATEs that differ from their class. */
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

/** Not 53400: a statement that exceeds `temp_file_limit` does so on a healthy server too. */
const LACK_OF_RESOURCES = /^(53[0-3]00|580[03]0)$/;
/**
 * PostgreSQL reports an exceeded disk quota as an internal error, a read-only file system as a missing privilege, and the end of
 * its transaction ids as a program limit. A missing file may be its own, or one that a handler has named. Only the routine that raised
 * such an error tells it from the error of a row.
 */
const MISLEADING_STATES = new Set(['XX000', '42501', '54000', '58P01', '58P02']);
const STORAGE_ROUTINES =
  /^(md(zero)?extend|mdwritev?|mdcreate|mdopenfork|GetNew(TransactionId|MultiXactId))$/;

/** Whether the error of a driver says that the server lacks disk, memory, connections or transaction ids. */
export function lacksResources(error: unknown): boolean {
  const { code = '', routine = '' } = read(error);
  return LACK_OF_RESOURCES.test(code) || (MISLEADING_STATES.has(code) && STORAGE_ROUTINES.test(routine));
}

/**
 * What the error of a statement means. Only this file decides it, and by two questions before any code: had anything been sent
 * (if not, see {@link toConnectError}), and is the session over? The last words of a session say nothing of its last statement.
 */
export function classifyFault(error: unknown): StoreFaultKind {
  const fault = read(error);
  if (fault.code === 'STORE_FAULT') return (error as StoreError).kind;
  return endsSession(fault) && !AT_CONNECT.test(stateOf(fault)) ? 'unknown' : byCode(fault);
}

/** The server has said no to a statement, whatever it said (a trigger may raise anything), and the session goes on. */
export function isRefusal(error: unknown): boolean {
  const fault = read(error);
  const { severity, code = '' } = fault;
  if (severity === undefined || endsSession(fault)) return false;
  // In another language the severity tells nothing.
  return severity === 'ERROR' || !OF_AN_END.test(code);
}

/** A RAISE in a trigger and a row security policy are about a row, whatever their code. */
function refusalOf({ code = '', routine }: DriverError): 'row' | 'set_up' {
  const ofRow = routine === 'exec_stmt_raise' || routine === 'ExecWithCheckOptions';
  return ofRow || !/^(3F|42)/.test(code) ? 'row' : 'set_up';
}

function endsSession(fault: DriverError): boolean {
  const { severity, syscall, code = '' } = fault;
  const socketBroke = syscall === 'read' || syscall === 'write' || code.startsWith('ERR_SSL_');
  return socketBroke || severity === 'FATAL' || severity === 'PANIC' || isOfPooler(fault);
}

function isOfPooler({ code = '', routine }: DriverError): boolean {
  return OF_POOLERS.has(code) && routine === undefined;
}

/** The code by which it is judged. All that is known of a pooler's other errors is that the connection has failed. */
function stateOf(fault: DriverError): string {
  if (!isOfPooler(fault)) return fault.code ?? '';
  return POOLER_WORDS.find(([words]) => words.test(fault.message))?.[1] ?? '08006';
}

function byCode(fault: DriverError): StoreFaultKind {
  const { message, constraint, syscall } = fault;
  const code = stateOf(fault);
  if (code === '') return byMessage(message);
  if (NOT_CONNECTED.has(code) || syscall === 'connect') return 'unavailable';
  if (CONNECTION_LOST.has(code)) return 'unknown';
  if (lacksResources(fault)) return 'unavailable';
  // A row that fits no partition is a check violation that names no constraint.
  if (code === '23514' && !constraint) return 'missing_partition';
  if (code === '0A000' && /cached plan/.test(message)) return 'rolled_back';
  return BY_STATE[code] ?? (/^[0-9A-Z]{5}$/.test(code) ? BY_CLASS[code.slice(0, 2)] : undefined) ?? 'fatal';
}

/** pg and its pool report a lost connection without a code. */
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

/** The error of a statement as a {@link StoreError}, its cause kept; what the store itself says stays as it is. */
export function toStoreError(error: unknown): StoreError {
  const fault = read(error);
  if (fault.code === 'STORE_FAULT' || fault.code === 'STORE_CLOSED') return error as StoreError;
  const kind = classifyFault(error);
  const refused = isRefusal(error) ? refusalOf(fault) : undefined;
  const what = refused ? 'the database refused a statement' : whatHappened(kind, stateOf(fault));
  return new StoreError(kind, wordsOf(what, fault), fault.code, { cause: error, refused });
}

/** The same for what went wrong before a statement was sent: nothing is in doubt, and no row is to blame. */
export function toConnectError(error: unknown): StoreError {
  const fault = read(error);
  if (fault.code === 'STORE_FAULT' || fault.code === 'STORE_CLOSED') {
    const own = error as StoreError;
    if (own.kind !== 'unknown') return own;
    return new StoreError('unavailable', own.message, own.sourceCode, { cause: error });
  }
  const kind = ['fatal', 'bad_row'].includes(byCode(fault)) ? 'fatal' : 'unavailable';
  const what =
    fault.severity === undefined ? 'the database cannot be reached' : 'the database refused the connection';
  return new StoreError(kind, wordsOf(what, fault), fault.code, { cause: error });
}

/** The error for a connection that is known to lead to a read-only server, before a write has been tried on it. */
export function readOnlyFault(whose: string): StoreError {
  return new StoreError(
    'unavailable',
    `STORE_FAULT: ${whose} leads to a read-only server (25006). After a failover, this is the old primary. Ratchet needs the current primary.`,
    '25006',
  );
}

function whatHappened(kind: StoreFaultKind, code: string): string {
  if (kind === 'unknown') return 'the connection to the database broke';
  if (code === '' ? kind === 'unavailable' : NOT_CONNECTED.has(code)) return 'the database cannot be reached';
  return AT_CONNECT.test(code) ? 'the database refused the connection' : 'the database refused a statement';
}

function wordsOf(what: string, fault: DriverError): string {
  const { message, code } = fault;
  const byState = MENDS.find(([state]) => state.test(stateOf(fault)))?.[1];
  const mend = lacksResources(fault) ? undefined : (tlsFixOf(fault) ?? byState);
  return `STORE_FAULT: ${what}: ${message}${code === undefined ? '' : ` (${code})`}${mend === undefined ? '' : `; ${mend}`}`;
}

function read(error: unknown): DriverError {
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
