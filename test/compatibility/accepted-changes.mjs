/**
 * The released signatures that have changed on purpose. Each entry replaces the text `was` with `now` in one `declaration` of
 * public-api-<version>.txt, and its `reason` says why programs keep working, or why they must not. Add an entry only to the list of the
 * last release. The entry then also applies to the older releases that have its text.
 */

/** @type {import('../../tools/api-changes.mjs').AcceptedChange[]} */
const SINCE_0_3_0 = [
  {
    declaration: 'ReasonData',
    was: 'row_locked:',
    now: 'handlers_hung: { name: string; nodes: readonly string[]; }; row_locked:',
    reason:
      'A new reason of `explain`. Programs only read this type, and its comment says that releases add reasons.',
  },
  {
    declaration: 'ReasonData',
    was: 'not_due:',
    now: 'steps_changed: Delay & { step: string; error: string; since?: Date | undefined; }; not_due:',
    reason: 'Another new reason of `explain`.',
  },
  {
    declaration: 'RecurringScheduler',
    was: 'options?: TriggerOptions',
    now: 'options?: TriggerOptions<TransactionOption>',
    reason: 'The type parameter only types the new optional field `transaction`.',
  },
  {
    declaration: 'SchedulesWithin',
    was: "'delete'>",
    now: "'delete'> & Partial<Pick<ScheduleStore, 'trigger'>>",
    reason: 'The type gains an optional method.',
  },
  {
    declaration: 'RecurringScheduleNotFoundError',
    was: 'reason?: string',
    now: 'reason?: string, hint?: string',
    reason: 'The constructor gains an optional parameter.',
  },
  ...[
    ['JobHandle', 'Promise<Result>', 'Promise<StoredResult<Result>>'],
    ['BatchItem', 'result: Result', 'result: StoredResult<Result>'],
    ['JobState', 'result?: Result', 'result?: StoredResult<Result>'],
    ['RanJob', 'result: Result', 'result: StoredResult<Result>'],
  ].map(([declaration, was, now]) => ({
    declaration,
    was,
    now,
    reason: "`StoredResult<Result>` is `Result` until an app declares `results: 'json'` in `RatchetTypes`.",
  })),
];

/** @type {import('../../tools/api-changes.mjs').AcceptedChange[]} */
const SINCE_0_2_0 = [
  ...[
    ['Recurring', 'options?: RecurringOptions &', 'options?: RecurringOptions & JobOptions<T> &'],
    [
      'Recurring',
      'options: RecurringPayloadOptions<P>',
      'options: RecurringPayloadOptions<P> & JobOptions<T>',
    ],
    ['Recurring', 'RecurringDecorator<RecurringHandler>', 'RecurringDecorator<RecurringHandler<T>>'],
    [
      'RecurringHandler',
      'RecurringContext<undefined>',
      'RecurringContext<undefined> & ([T] extends [Transactional] ? OfferedContext<T, undefined> : unknown)',
    ],
  ].map(([declaration, was, now]) => ({
    declaration,
    was,
    now,
    reason: 'Without the new option `transactional`, the method has its released type.',
  })),
  ...[
    ['JobContext', 'time: SleepTime', 'time: SleepTime | Date'],
    ['JobContext', 'snooze(delay: Duration)', 'snooze(delay: Duration | Date)'],
    ['JobScheduler', 'when: RescheduleWhen', 'when: RescheduleTime'],
  ].map(([declaration, was, now]) => ({
    declaration,
    was,
    now,
    reason: 'The parameter accepts more values.',
  })),
  ...[
    ['JobDecorator', 'HandlerFault<Given, Out, Result>'],
    ['JobFailureDecorator', 'HandlerFault<Given, Out, unknown>'],
    ['ChunkDecorator', 'ChunkHandlerFault<Given, Payload, ChunkResults<Result>>'],
  ].map(([declaration, fault]) => ({
    declaration,
    was: 'key: string | symbol, descriptor: TypedPropertyDescriptor<Method>',
    now: `key: HandlerKey<Given, Method, ${fault}>, descriptor: TypedPropertyDescriptor<Method> & InferMethod<Given>`,
    reason: 'For a method that fits, both parameters have their released types.',
  })),
  ...[
    ['key: LimitKey<Payload>', 'key: Key'],
    [
      "Readonly<Pick<BreakerOptions<Payload>, 'key' | 'scope'>>",
      "{ readonly key?: Key | undefined; readonly scope?: BreakerOptions['scope']; }",
    ],
  ].map(([was, now]) => ({
    declaration: 'LimitDefinition',
    was,
    now,
    reason: 'The default of the new type parameter `Key` is the released type.',
  })),
  {
    declaration: 'RatchetModule',
    was: 'forRoot(options: RatchetSettings<AnyTransaction> & RatchetExtras & { jobStore: PortOverride<JobStore>; })',
    now: "forRoot<Seen extends 'no' | 'yes' = 'no'>(options: RatchetSettings<AnyTransaction> & RatchetExtras & DetectJobStore<Seen>, ...none: OnlyWithJobStore<Seen>)",
    reason: 'For a call with `jobStore`, this is the released signature.',
  },
  {
    declaration: 'RatchetModule',
    was: 'forRoot(options: RatchetModuleOptions<AnyTransaction>)',
    now: 'forRoot<Use = never>(options: RatchetModuleOptions<AnyTransaction>, ...none: NotForCalls<Use>)',
    reason: 'The first overload accepts these calls, and `Parameters<>` gives the released type.',
  },
  {
    declaration: 'RatchetModule',
    was: 'forRootAsync(options: RatchetModuleAsyncOptions<AnyTransaction>)',
    now: 'forRootAsync<Use = never>(options: RatchetModuleAsyncOptions<AnyTransaction>, ...none: NotForCalls<Use>)',
    reason: 'The first overload accepts these calls, and `Parameters<>` gives the released type.',
  },
  {
    declaration: 'EngineEventMap',
    was: "job_started: EngineEventMap['claimed'];",
    now: "job_started: EngineEventMap['claimed'] & { readonly priority?: number; };",
    reason: 'The new field is optional, so a listener and an emitter of the released event still compile.',
  },
  {
    declaration: 'createChunk',
    was: "'batches'>): TestChunk<Payload>",
    now: "'batches'> & { readonly context?: unknown; }): TestChunk<Payload>",
    reason: 'The options gain an optional field.',
  },
  {
    declaration: 'ChunkOptions',
    was: 'readonly key?: (payload: Payload) => ChunkKey;',
    now: 'key?(this: void, payload: Payload, context?: unknown): ChunkKey;',
    reason:
      'The function gains an optional parameter. As a method, it lets an app give that parameter a type.',
  },
  {
    declaration: 'JobScheduler',
    was: '<AnyTransaction>',
    now: '<TransactionOption>',
    reason: '`TransactionOption` is `AnyTransaction`, `false` or `null`. Only parameters get wider.',
  },
  {
    declaration: 'JobContext',
    was: '<AnyTransaction>',
    now: '<TransactionOption>',
    reason: '`TransactionOption` is `AnyTransaction`, `false` or `null`. Only parameters get wider.',
  },
  {
    declaration: 'JobScheduler',
    was: '| BufferedEnqueueOptions>',
    now: '| BufferedEnqueueOptions<TransactionOption>>',
    reason: 'A buffered enqueue also takes `false` and `null`.',
  },
  {
    declaration: 'JobScheduler',
    was: '| BufferedEnqueueManyOptions)',
    now: '| BufferedEnqueueManyOptions<TransactionOption>)',
    reason: 'A buffered enqueue also takes `false` and `null`.',
  },
  {
    declaration: 'JobScheduler',
    was: 'cancel(filter: JobFilter, options?: BulkOptions)',
    now: 'cancel(filter: JobFilter, options?: BulkOptions & CancelOptions)',
    reason: '`CancelOptions` has one optional field.',
  },
  {
    declaration: 'RecurringScheduler',
    was: 'options?: ScheduleChangeOptions',
    now: 'options?: ScheduleChangeOptions<TransactionOption>',
    reason: '`TransactionOption` is `AnyTransaction`, `false` or `null`. Only parameters get wider.',
  },
  {
    declaration: 'ScheduleChangeOptions',
    was: 'transaction?: AnyTransaction',
    now: 'transaction?: Transaction',
    reason: 'The default of the new type parameter is the released type.',
  },
  {
    declaration: 'BufferedDurability',
    was: 'transaction?: undefined',
    now: 'transaction?: Extract<Transaction, false | null> | undefined',
    reason: 'With the default of the new type parameter, this is the released type.',
  },
  {
    declaration: 'BufferedEnqueueOptions',
    was: 'BufferedDurability',
    now: 'BufferedDurability<Transaction>',
    reason: 'With the default of the new type parameter, this is the released type.',
  },
  {
    declaration: 'BufferedEnqueueManyOptions',
    was: 'BufferedDurability',
    now: 'BufferedDurability<Transaction>',
    reason: 'With the default of the new type parameter, this is the released type.',
  },
  {
    declaration: 'EnqueueNamedOptions',
    was: 'BufferedEnqueueOptions',
    now: 'BufferedEnqueueOptions<Transaction>',
    reason: 'With a released type argument, this is the released type.',
  },
  {
    declaration: 'RatchetLimits',
    was: 'numbers: LimitOverride, options?: LimitKeyOption',
    now: 'numbers: LimitOverride, options?: LimitChangeOptions',
    reason: '`LimitChangeOptions` adds one optional field.',
  },
  {
    declaration: 'RatchetLimits',
    was: 'clear(limit: LimitName, options?: LimitKeyOption',
    now: 'clear(limit: LimitName, options?: LimitChangeOptions',
    reason: '`LimitChangeOptions` adds one optional field.',
  },
];

/** @type {import('../../tools/api-changes.mjs').AcceptedChange[]} */
const SINCE_0_1_0 = [
  {
    declaration: 'JobLimit',
    was: 'duration: number | string',
    now: 'duration: number | string | null | undefined',
    reason:
      '`hold` also takes a header that is missing. Every value that was accepted before is still accepted.',
  },
  {
    declaration: 'ReasonData',
    was: 'not_due: Delay;',
    now: 'database_fault: Delay & { error: string; since?: Date | undefined; }; key_unavailable: Delay & { error: string; since?: Date | undefined; }; not_due: Delay;',
    reason:
      'New reasons of `explain`. Programs only read this type, and its comment says that releases add reasons.',
  },
  {
    declaration: 'ReasonData',
    was: 'not_found: object;',
    now: 'not_found: object; spooled: { instance?: string; entryId?: string; since?: Date; error?: string; };',
    reason:
      'A new reason of `explain`. Programs only read this type, and its comment says that releases add reasons.',
  },
  {
    declaration: 'JobDecorator',
    was: 'Method extends JobHandler<Out, Result, Context>',
    now: 'Method extends (payload: Out, context: Context) => Result | Observed<Result>',
    reason:
      'A handler may also return an Observable. Every method that was accepted before is still accepted.',
  },
  {
    declaration: 'ReasonData',
    was: "limit: Omit<WaitingForLimit, 'reason'>;",
    now: "limit: Omit<WaitingForLimit, 'reason'> & { cycle?: WaitCycle | undefined; };",
    reason: 'The reason `limit` only gains an optional field.',
  },
  {
    declaration: 'Recorded',
    was: `T extends { toJSON(): infer Json; } ? Json
      : T extends readonly unknown[] ? { [Index in keyof T]: Recorded<T[Index]>; }
      : T extends object ? { [Key in keyof T as T[Key] extends (...parameters: never) => unknown ? never : Key]: Recorded<T[Key]>; }
      : T`,
    now: `T extends ObservableLike<infer Emitted>
      ? [ Emitted ] extends [ never ] ? undefined : Stored<Awaited<Emitted>>
      : Stored<T>`,
    reason:
      'The released type promised values that a step never returned, such as a bigint, a Set or an Observable. ' +
      'Code that relied on them was wrong at run time, and must no longer compile.',
  },
  ...['fromDrizzle', 'fromKnex', 'fromKysely', 'fromMikroOrm', 'fromPg', 'fromPrisma'].map((declaration) => ({
    declaration,
    was: 'HandlerTransactionOptions',
    // The options of fromPrisma also gain the optional fields `timeout` and `maxWait`.
    now: `WithStrings<${declaration === 'fromPrisma' ? 'Prisma' : 'Handler'}TransactionOptions>`,
    reason:
      'The parameter also accepts strings. An overload would break a program that picks one of these functions and then calls it.',
  })),
  {
    declaration: 'AnyTransaction',
    was: 'EntityManager | QueryRunner | PrismaHandle | DrizzleHandle | KyselyHandle | KnexHandle | MikroOrmHandle | QueryHandle | { unsafe(text: string): unknown; }',
    now: 'TransactionHandles[keyof TransactionHandles]',
    reason: 'The union has the same members. A store can add its own handle to that interface.',
  },
  ...[
    ['JobContext', 'Transaction = EntityManager', 'Transaction = DeclaredTransaction'],
    ['TransactionalStepContext', 'Transaction = EntityManager', 'Transaction = DeclaredTransaction'],
    ['TransactionalStepOptions', 'Transaction = EntityManager', 'Transaction = DeclaredTransaction'],
    ['JobTransactionContext', 'out Transaction,', 'out Transaction = DeclaredTransaction,'],
    ['TransactionalJobContext', 'readonly transaction?: unknown;', ''],
    ['OfferedContext', 'transaction: never', 'transaction: DeclaredTransaction<never>'],
    ['DefaultAmbient', '<EntityManager,', '<EntityManager | DeclaredTransaction,'],
  ].map(([declaration, was, now]) => ({
    declaration,
    was,
    now,
    reason:
      'The type is the released one until an app declares `RatchetTypes`. ' +
      '`TransactionalJobContext` gets its field `transaction` from `TransactionField`.',
  })),
  {
    declaration: 'RatchetTester',
    was: 'parts: RatchetTesterParts',
    now: 'parts: RatchetTesterParts & { readonly fires: ScheduleFilter; }',
    reason: 'Only Ratchet can construct a tester, because the parts are not exported.',
  },
  {
    declaration: 'RatchetDatabase',
    was: "{ dataSource: string | DataSource | InjectionToken; connection?: undefined; database?: undefined; } | { connection: string | RatchetConnectionOptions | undefined; dataSource?: undefined; database?: undefined; } | { database: 'embedded' | { embedded: EmbeddedDatabaseOptions; }; dataSource?: undefined; connection?: undefined; }",
    now: '(PostgresStoreOptions & { store?: Store | undefined; }) | { store: Store; dataSource?: undefined; connection?: undefined; database?: undefined; }',
    reason: '`PostgresStoreOptions` is the released union, and `store` is a fourth way.',
  },
  {
    declaration: 'ScheduleStore',
    was: 'transaction: StoreTransaction',
    now: 'transaction: Tx',
    reason: '`Tx` is `StoreTransaction` by default.',
  },
  {
    declaration: 'ClaimedJob',
    was: 'readonly maxRetries: number | undefined; readonly backoff: ResolvedBackoff | undefined; readonly timeoutMs: number | undefined; readonly businessKey: string | undefined; readonly idempotencyKey?: string | undefined; readonly tags: readonly string[]; readonly metadata: unknown; readonly trace?: string | undefined; readonly parentId: string | undefined;',
    now: 'readonly trace?: string | undefined;',
    reason: 'The same members are inherited from `JobAttributes`.',
  },
  {
    declaration: 'JobView',
    was: 'readonly maxRetries: number | undefined; readonly businessKey: string | undefined; readonly tags: readonly string[]; readonly metadata: unknown; readonly parentId: string | undefined;',
    now: '',
    reason: 'The same members are inherited from `ShownAttributes`.',
  },
  {
    declaration: 'EnqueueOverrides',
    was: 'maxRetries?: number | undefined;',
    now: '',
    reason: 'The same member is inherited from `PlainAttributes`.',
  },
  {
    declaration: 'Job',
    was: '= undefined>(name: string, policy?: JobPolicy & JobOptions<T>): JobDecorator<never, unknown, OfferedContext<T, never>>',
    now: '= undefined, Chunk extends ChunkOptions<never> | undefined = undefined>(name: string, policy?: JobPolicy & JobOptions<T> & { readonly chunk?: Chunk; }): [ Chunk ] extends [ undefined ] ? JobDecorator<never, unknown, OfferedContext<T, never>> : ChunkDecorator<never, unknown>',
    reason: 'Without the option `chunk`, the result is the released decorator.',
  },
  {
    declaration: 'Recurring',
    was: 'RecurringDecorator<RecurringPayloadHandler<GivenPayload<P>>>',
    now: 'RecurringDecorator<RecurringPayloadHandler<GivenPayload<P>> | ((items: ChunkItem<GivenPayload<P>>[], chunk: ChunkContext) => unknown)>',
    reason: 'The decorator accepts the released handlers, and also handlers for chunks.',
  },
  {
    declaration: 'RatchetLimits',
    was: 'options?: { key?: string | number | undefined; limit?: number | undefined; }',
    now: 'options?: LimitKeyOption & { limit?: number | undefined; }',
    reason: '`LimitKeyOption` has the released field `key`.',
  },
  {
    declaration: 'RatchetLimits',
    was: 'duration: Duration, options?: { key?: string | number | undefined; }',
    now: 'duration: Duration, options?: LimitKeyOption',
    reason: '`LimitKeyOption` has the released field `key`.',
  },
  {
    declaration: 'ReasonData',
    was: 'canceled: End;',
    now: 'canceled: End & { error?: string | undefined; };',
    reason: 'The reason gains an optional field.',
  },
  {
    declaration: 'ReasonData',
    was: 'not_due: Delay;',
    now: 'not_due: Delay & { debounceKey?: string; };',
    reason: 'The reason gains an optional field.',
  },
];

/** Every release whose API is checked, oldest first. */
export const RELEASES = [
  { version: '0.1.0', accepted: SINCE_0_1_0 },
  { version: '0.2.0', accepted: SINCE_0_2_0 },
  { version: '0.3.0', accepted: SINCE_0_3_0 },
];
