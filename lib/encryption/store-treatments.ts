/**
 * Says how encryption treats each member of a store. A new member or part does not compile until it is listed here, so
 * no method can store plain values by accident. wrap-store.ts derives from this table which wrappers must exist.
 */
import type { StoreConnection } from '../store/store.js';

/**
 * A value is what docs/security.md lists as encrypted, such as a payload, a result or an error. Names, keys and tags are
 * not values. Each treatment except the first makes the compiler ask for a wrapper.
 */
export type Treatment =
  | 'has no values'
  /** The reply has values. encrypted-store.ts or encrypted-schedules.ts decrypts them. */
  | 'client reads'
  /** The request has values. The same files encrypt them, and option-check.ts rejects them if the app has no keys. */
  | 'client writes'
  /** Only a worker calls the method, with values in either direction. See worker-store.ts and encrypted-schedules.ts. */
  | 'worker uses';

const SCHEDULES_WITHIN = {
  byIds: 'client reads',
  find: 'client reads',
  list: 'client reads',
  write: 'client writes',
  mark: 'has no values',
  delete: 'has no values',
  trigger: 'client writes',
} as const;

export const STORE_TREATMENTS = {
  name: 'has no values',
  databaseName: 'has no values',
  jobs: {
    insert: 'client writes',
    restore: 'client writes',
    restoredIds: 'has no values',
    get: 'client reads',
    executions: 'client reads',
    find: 'client reads',
    count: 'has no values',
    ended: 'client reads',
    watched: 'client reads',
    progressOfBatches: 'has no values',
    cancel: 'has no values',
    cancelWithin: 'has no values',
    redrive: 'has no values',
    control: 'has no values',
    countControllable: 'has no values',
    countWorkflows: 'has no values',
    failedWorkflows: 'has no values',
    failedInBatches: 'has no values',
    leftOutAmong: 'has no values',
    discard: 'has no values',
    addTags: 'has no values',
    pinPayloads: 'worker uses',
    declareScopes: 'has no values',
    removeTenant: 'has no values',
    holdersWithin: 'client reads',
    holderOf: 'has no values',
    appendLogs: 'worker uses',
    logs: 'client reads',
    deleteLogs: 'has no values',
    deleteSteps: 'has no values',
    retain: 'has no values',
    now: 'has no values',
    travel: 'has no values',
  },
  queue: {
    features: 'has no values',
    exchange: 'worker uses',
    reconcile: 'worker uses',
    recordLate: 'worker uses',
    insertClaimed: 'worker uses',
    probe: 'has no values',
    peek: 'has no values',
    foreign: 'has no values',
    watchFailovers: 'has no values',
  },
  nodes: {
    registerNode: 'has no values',
    updateNode: 'has no values',
    declareFailureHandlers: 'has no values',
    returnNode: 'has no values',
    beat: 'has no values',
    nodes: 'has no values',
    setNodeState: 'has no values',
    removeNode: 'has no values',
    forgetFailureHandlers: 'has no values',
    activateFeatures: 'has no values',
    reservations: 'has no values',
    openBucket: 'has no values',
    setBucketStatus: 'has no values',
    unservedLanes: 'has no values',
    starving: 'has no values',
    openFallback: 'has no values',
    fallbackNeeded: 'has no values',
    // The errors in the report of a rescue are Ratchet's own texts about the crash.
    rescueOwn: 'has no values',
    rescueLost: 'has no values',
    rescueOrphans: 'has no values',
  },
  locks: {
    tryLock: 'has no values',
    renew: 'has no values',
    release: 'has no values',
    fencedLeases: 'has no values',
    'fencedLeases()': { acquire: 'has no values', renew: 'has no values', release: 'has no values' },
  },
  buckets: {
    buckets: 'has no values',
    lanes: 'has no values',
    pauseLane: 'has no values',
    resumeLane: 'has no values',
    drainBucket: 'has no values',
    drainLane: 'has no values',
    drainNode: 'has no values',
    undrainNode: 'has no values',
    moveObstacles: 'has no values',
    move: 'has no values',
    agreeOnPriorities: 'has no values',
  },
  schedules: {
    ...SCHEDULES_WITHIN,
    now: 'has no values',
    within: 'has no values',
    'within()': SCHEDULES_WITHIN,
    // The templates in the reply stay encrypted, because firing must work without a key and reads no value.
    due: 'worker uses',
    fire: 'has no values',
    promote: 'has no values',
    occurrences: 'has no values',
    liveJobId: 'has no values',
    updateDormancy: 'has no values',
    cancelLeftJobs: 'has no values',
    sweep: 'has no values',
    forget: 'has no values',
  },
  limits: {
    admit: 'worker uses',
    releasePermits: 'has no values',
    declare: 'has no values',
    forgetQueues: 'has no values',
    waitingNames: 'has no values',
    hold: 'has no values',
    correctCosts: 'has no values',
    names: 'has no values',
    list: 'has no values',
    keys: 'has no values',
    startableNames: 'has no values',
    fullPermits: 'has no values',
    hasWaitingJobs: 'has no values',
    change: 'has no values',
    changeKey: 'has no values',
    within: 'has no values',
    'within()': { find: 'has no values', override: 'has no values' },
    reportToBreakers: 'has no values',
    isBreakerOpen: 'has no values',
    declarationOf: 'has no values',
    queueFronts: 'client reads',
    successorsOf: 'has no values',
    removeTenant: 'has no values',
  },
  steps: {
    load: 'worker uses',
    loadPage: 'worker uses',
    loadResults: 'worker uses',
    requireStorable: 'has no values',
    write: 'worker uses',
    writeWithin: 'worker uses',
    noteCommitted: 'worker uses',
    isWritable: 'has no values',
    noteWithin: 'has no values',
    checkWaits: 'has no values',
    endWaits: 'worker uses',
    steps: 'client reads',
    forkSource: 'client reads',
    signal: 'client writes',
    wake: 'has no values',
    isAwaited: 'has no values',
    isAwaitedPerTenant: 'has no values',
    removeTenant: 'has no values',
    isInUse: 'has no values',
    post: 'client writes',
    checkInboxes: 'client reads',
    changeInbox: 'has no values',
    countUnread: 'has no values',
    openBatch: 'has no values',
    removeBatches: 'has no values',
    closeBatch: 'has no values',
    checkBatches: 'has no values',
    batch: 'has no values',
    batchProgress: 'has no values',
    hasOnceWork: 'has no values',
  },
  streams: {
    append: 'worker uses',
    outlines: 'has no values',
    read: 'client reads',
    deleteDropped: 'has no values',
  },
  waitGraph: { queuesOfAncestors: 'has no values', linksFrom: 'has no values' },
  statistics: {
    backlog: 'has no values',
    series: 'has no values',
    deadLetter: 'client reads',
    search: 'client reads',
    count: 'has no values',
    payloads: 'client reads',
    jobNames: 'has no values',
  },
  tallies: { add: 'has no values', sample: 'has no values', forget: 'has no values' },
  reasons: {
    job: 'client reads',
    examination: {
      schema: 'has no values',
      server: 'has no values',
      nodes: 'has no values',
      jobs: 'has no values',
      plainJobs: 'has no values',
      kept: 'has no values',
    },
  },
  actions: { record: 'has no values', latest: 'has no values', removeTenant: 'has no values' },
  dataKeys: { list: 'has no values', add: 'has no values', rewrap: 'has no values' },
  archive: {
    state: 'has no values',
    turnOn: 'has no values',
    turnOff: 'has no values',
    takeOver: 'has no values',
    // With encryption, the archiver saves only the name of an error that the app's function has thrown.
    save: 'has no values',
    nextSpan: 'has no values',
    page: 'client reads',
  },
  migrations: {
    all: 'has no values',
    login: 'has no values',
    version: 'has no values',
    migrate: 'has no values',
  },
  transactions: {
    isOpen: 'has no values',
    join: 'client writes',
    'join()': {
      serially: 'has no values',
      requireOpen: 'has no values',
      inserted: 'has no values',
      afterCommit: 'has no values',
      follow: 'has no values',
      followWrite: 'has no values',
      doubt: 'has no values',
    },
    pin: 'has no values',
    continuationOf: 'has no values',
    context: { current: 'has no values', run: 'has no values' },
    surroundingCallback: 'has no values',
    'surroundingCallback()': {
      run: 'has no values',
      isInside: 'has no values',
      isSuspendedBy: 'has no values',
      track: 'has no values',
      noteHeld: 'has no values',
    },
    openedByHandler: 'has no values',
    watchRollback: 'has no values',
    forHandlers: {
      pool: 'has no values',
      lacksSerializable: 'has no values',
      mayBeStrict: 'has no values',
      begin: 'has no values',
      'begin()': {
        attach: 'has no values',
        fireStartHooks: 'has no values',
        flush: 'has no values',
        close: 'has no values',
        commit: 'has no values',
        end: 'has no values',
        abandon: 'has no values',
      },
      settle: 'worker uses',
      noteCommitted: 'worker uses',
      fateOf: 'has no values',
      hasLostServer: 'has no values',
    },
    setUpError: 'has no values',
    faultIn: 'has no values',
    close: 'has no values',
  },
  testing: {
    prepare: 'has no values',
    erase: 'has no values',
    keepPermits: 'worker uses',
    rewindSignals: 'has no values',
    holdSchedules: 'has no values',
    rewindSchedules: 'has no values',
  },
  open: 'has no values',
  close: 'has no values',
  disconnect: 'has no values',
  coordinator: 'has no values',
  'coordinator()': {
    notifyNewWork: 'has no values',
    registerWakeupListener: 'has no values',
    publish: 'has no values',
    registerSignalListener: 'has no values',
    close: 'has no values',
    announceAvailability: 'has no values',
    registerAvailabilityListener: 'has no values',
    registerCatchUpListener: 'has no values',
    health: 'has no values',
  },
  heartbeatThread: 'has no values',
  'heartbeatThread()': {
    script: 'has no values',
    settings: 'has no values',
    decode: 'has no values',
    fault: 'has no values',
    standIn: 'has no values',
  },
  upkeep: 'has no values',
  'upkeep()': { logRetention: 'has no values', report: 'has no values' },
  repairFor: 'has no values',
  'repairFor()': { run: 'has no values' },
  location: 'has no values',
  countConnections: 'has no values',
  load: 'has no values',
  watchRequests: 'has no values',
} as const satisfies TreatmentTable<StoreConnection>;

/**
 * Has an entry for each member of `Part`. The entry of a nested part is a table too. If a method `name` returns an
 * object with methods, those methods are listed under `'name()'`.
 */
export type TreatmentTable<Part> = {
  readonly [Key in keyof Part]-?: [PartIn<Part[Key]>] extends [never]
    ? Treatment
    : TreatmentTable<PartIn<Part[Key]>>;
} & {
  readonly [
    Key in keyof Part & string as [ReturnedPart<Part[Key]>] extends [never] ? never : `${Key}()`
  ]: TreatmentTable<Methods<ReturnedPart<Part[Key]>>>;
};

type Method = (...parameters: never[]) => unknown;
type Methods<T> = { [Key in keyof T as NonNullable<T[Key]> extends Method ? Key : never]: T[Key] };
type BuiltIn =
  | Method
  | Date
  | URL
  | readonly unknown[]
  | ReadonlyMap<unknown, unknown>
  | ReadonlySet<unknown>;
/** Keeps the objects that have methods, and drops plain data. */
type PartIn<T> = T extends BuiltIn
  ? never
  : T extends object
    ? [keyof Methods<T>] extends [never]
      ? never
      : T
    : never;
type ReturnedPart<Member> = Member extends Method ? PartIn<Awaited<ReturnType<Member>>> : never;
