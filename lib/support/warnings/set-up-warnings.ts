/** The warnings about an app's options, modules and boot. warning.ts explains the format. */
import { DOCS } from './warning.js';

const START_THE_SDK = 'Start the OpenTelemetry SDK before the app';
const HOW_TO_SERVE = `To serve the lane, add it to the serveLanes option of a node. On a node without serveLanes,
  add it to the lanes option, or register a handler whose job definition uses the lane.`;

export const SET_UP_WARNINGS = {
  APP_NOT_INITIALIZED: `The app is not initialized yet, so this process can enqueue jobs but does not run any. Call
    app.listen() or app.init(), because startAllMicroservices() alone does not initialize the app. If this process
    should only enqueue, set worker: false.`,
  BOOT_HOOKS_SLOW: `No jobs are running yet, because the app's onApplicationBootstrap hooks have not finished after
    <seconds> s. If a hook needs jobs to run, call RatchetRuntime.start() at the beginning of that hook.`,
  /** The node has shut down, but the app is not closing. */
  APP_NOT_CLOSING: `The node has shut down, but the app is not closing. Either a shutdown hook is slow, or Nest is waiting
    for an open HTTP connection, such as a stream or a long poll. End such connections in onModuleDestroy, or create the
    app with forceCloseConnections: true.`,
  NODE_WITHOUT_HANDLERS: `Node <node> has no @Job handler so far. It can enqueue jobs, but does not run any. To run jobs
    here, add the class with the @Job methods to the providers of a module that is not loaded lazily, or use
    RatchetHandlers.`,
  /** Ratchet cannot start yet, because it still waits for its `DataSource`. */
  DATA_SOURCE_PENDING: `Ratchet cannot start yet, because it is still waiting for <module> to create dataSource <label>.
    Check that the DataSource does not depend on Ratchet, because each would then wait for the other.`,
  /** `heartbeat.interval` does not fit `heartbeat.grace`. */
  HEARTBEAT_INTERVAL_UNUSABLE: `heartbeat.interval (<baseMs> ms) is outside the usable range. <beats> The usable range
    depends on heartbeat.grace, which is <graceMs> ms. Remove heartbeat.interval<orElse?>.`,
  /** The heartbeat has no thread, so a handler that blocks the event loop can make the node look dead. */
  HEARTBEAT_IN_MAIN_THREAD: `<problem> Heartbeats are sent from the main thread instead, so this node will look dead to
    other nodes if a handler blocks the event loop for longer than heartbeat.grace. <advice?>`,
  /** An entry of the option `overrides` has no effect. Move or remove the entry, as the warning says. */
  OVERRIDE_UNUSED: '<path> <problem>',
  /** An adopted `@Cron` expression runs as it does with `@nestjs/schedule`, which may not be what you intended. */
  CRON_READ_DIFFERENTLY: `adoptCron: The cron expression <written:value> of <owner> runs as <expression:value>, as it
    does with @nestjs/schedule. A step that is larger than the range of its field matches only the first value, and a
    month or weekday name in the wrong field or place is read as its number. Write the second expression, or the one
    that you intended. For an interval of any length, use @Recurring({ every: "90m" }).`,
  /** The live nodes have different settings for one schedule. See docs/operations.md#schedule_disputed. */
  SCHEDULE_DISPUTED: `<sentence> <fix> (runbook: ${DOCS}/operations.md#schedule_disputed)`,
  /** Two processes have different members for one group, so `pick` sends a key to different instances. */
  GROUP_MEMBERS_DIFFER: `The group <group:value> has the members <own> in this process, but <other> on node
    <node:value>. So pick() sends some keys to different instances, and their jobs lose their order and deduplication.
    Give the same members to every process that calls pick().`,
  /** A node's version of Ratchet is too old to count the costs of a rate limit. */
  COST_IGNORED: `[every 10m for each <node>] Node <node:value> has a handler for the job <jobName:value>, but its nestjs-ratchet is
    too old for the cost of the limit <limit:value>. That node can run the jobs of schedules, of SQL and of old processes without
    counting their costs, so the cluster can exceed the limit. Upgrade or stop that node.`,
  /** Two nodes have different numbers for one limit, so the cluster can exceed the lower ones. */
  LIMIT_NUMBERS_DIFFER: `The limit <limit:value> has <here> on this node, but <there> on another node. Each node applies
    its own numbers, so the cluster can exceed the lower ones. Unless a deploy is in progress, give all workers the same
    option overrides.`,

  /** A handler uses a lane that the options do not list, although they list a similar name. */
  LANE_NOT_CONFIGURED: `A handler of this node uses the lane <lane:value>, which is not in the option <option>.
    <effect> The option has the similar name <near:value>, which no handler of this node uses so far. If both mean the
    same lane, correct one of the names.`,
  /** No live node serves a lane. Fix its name, or serve it. See docs/operations.md#lane_unserved. */
  LANE_UNSERVED: `[every 1m for each <lane>] <what>, but no live node serves this lane. <near:guess> <others> Fix the
    name, or serve the lane. ${HOW_TO_SERVE} (runbook: ${DOCS}/operations.md#lane_unserved)`,
  /** A lane has due jobs, but no running node serves it. See docs/operations.md#lane_unserved. */
  LANE_JOBS_WAITING: `No running node serves lane "<lane>", which has <jobs> (<names>). The oldest job has been due for
    <seconds> s. Serve the lane, fix the lane name where the jobs are enqueued, or cancel the jobs. ${HOW_TO_SERVE}
    (runbook: ${DOCS}/operations.md#lane_unserved)`,
  /** No live node serves a lane or priority, so this node runs its jobs. See docs/operations.md#lane_fallback. */
  LANE_FALLBACK: `No live node serves <what>, which has <jobs>. Until that is fixed, this node runs the jobs in a
    fallback bucket. <fix> <near:guess> (runbook: ${DOCS}/operations.md#lane_fallback)`,
  /** This node has no handler for some due jobs. A large backlog of them can delay the lane's other jobs by 30 seconds. */
  JOBS_WITHOUT_HANDLER: `[once for each <lane> and <jobName>] Lane "<lane>" has due jobs that this node skips, because
    it has no handler for them or only an older version of the handler: <jobName> (<jobs> or more skipped jobs in the
    lane). Check that the class of the handler is in the "providers" of a module. A @Job in a lazily loaded module is not
    registered, so import that module at the start, or call RatchetHandlers.register. Otherwise, run a node that has the
    handler, move the jobs to a lane of their own, or cancel them.`,

  /** A job waits, because this node lacks the option `context` or `context.tenant`. Set it in every worker. */
  CONTEXT_OPTION_MISSING: `[once for each <jobName>] <problem> Such jobs wait for a node that sets the option, and use
    no retries. This is normal during the deploy that adds the option. Otherwise set the option in every worker.
    <wayOut?>`,
  /** A workflow signal is `perTenant`, but some nodes lack `context.tenant`. */
  TENANT_OPTION_MISSING: `A perTenant signal is in use, but the module option context.tenant is not set on <nodes>. Such
    a node can give one tenant's signal to another tenant's job. Deploy context.tenant to every process before you add
    perTenant.`,
  /** A job has no tenant, because `context.capture` did not return the field that `context.tenant` names. */
  TENANT_FIELD_MISSING: `[once] <jobName:value> has no tenant, because context.capture() returned no field
    <field:value>, only <fields:value>. Check the spelling in the module option context.tenant. If the call really has
    no tenant, return { <field>: undefined } to avoid this warning.`,
  CLS_TENANT_MISSING: `[once] The CLS store has no value for "<key>", so jobs get no tenant from it. Check the spelling
    in fromCls({ tenant }). If the request really has no tenant, set the key to null to avoid this warning.`,
  /** The module option `transaction` is set without `context`, so your services do not see the job's transaction. */
  TRANSACTION_HIDDEN: `[once] <owner>: The module option transaction is set, but context is not, so your services do not
    see the job's transaction. Their writes commit separately, and a retry repeats them. Pass ctx.transaction on in the
    module option context (${DOCS}/jobs/context.md). If the job writes only through its own transaction, you need not
    act.`,

  MEMORY_STORE_IN_PRODUCTION: `NODE_ENV is "production", but this app uses memoryStore(). All jobs are lost when the
    process ends, and every replica runs each schedule separately. To keep jobs in PostgreSQL, use the option connection
    or dataSource instead of store.`,
  SPOOL_IN_MEMORY: `The spool is the instance "<instance>", which uses the memory store. Spooled jobs are lost when this
    process ends.`,
  SPOOL_LANE_UNSERVED: `The option serveLanes of the instance "<instance>" lacks the lane "spool", so this process does
    not move spooled jobs. Add the lane, unless another process serves it.`,
  /** The option `connection.ssl` and the TLS settings of the URL disagree. Make the two agree. */
  TLS_OPTION_CONFLICT: '<problem>',
  POOLER: `[once] The database is reached through a pooler, which may share sessions with other clients. Ratchet
    therefore keeps no state in a session, and PostgreSQL must plan each statement again. If the pooler is in
    transaction mode, jobs from other processes are only found by polling, unless the option coordinator uses Redis,
    NATS, AMQP or STOMP. For full speed, give Ratchet a direct URL with the option connection or with a second
    DataSource. (runbook: ${DOCS}/operations.md#pooler)`,
  /** The database's encoding lacks a character of a result, error or log line, so an escape is stored. */
  CHARACTER_ESCAPED: `[once] A result, error, log line or progress report contains <character>. Such characters are
    stored as escapes, like <escape>. To store them unchanged, use a database with the encoding UTF8.`,
  PRISMA_EXTENSION_ESCAPES: `[once] The Prisma client has a query extension that mentions $transaction, as the
    extension for row-level security does. If it starts a transaction, its queries leave your transaction, so a rollback
    keeps their writes and a retry repeats them. For transactions, use the client without such an extension
    (${DOCS}/clients.md#prisma-and-row-level-security).`,
  MONGODB_DATABASE_UNTRIMMED: `The client of mongoStore uses the database <name:value>, which begins or ends with white
    space. That is another database than <trimmed:value>. If it holds no data yet, trim the client's dbName. To stay
    there, set database: <name:value> and trimDatabase: false in mongoStore.`,
  /** Ratchet 0.2.0 may have used another database. Choose one with the option `database` of `mongoStore`. */
  MONGODB_DATABASE_CHANGED: `The option database of mongoStore <problem> If this app has always waited for its
    connection, as it does without lazyConnection, that data is not its own. Then set database: <chosen>.`,
  TEST_SCHEDULE_SHARED: `[once] Node <nodeId:value> also uses schedule <scheduleId:value>, so this test may miss
    occurrences. Close that application, or give this test its own schema.`,

  ENCRYPTION_KEY_WEAK: `The key <name:value> in encryption.keys is not random, so anyone with a copy of the database can
    read what was encrypted with that key. Make a key from "<command>" current, and call rotateKey(). Remove the weak
    key only afterwards.`,
  /** One instance lacks the option `encryption`, so its jobs are stored unencrypted. */
  INSTANCE_UNENCRYPTED: `[once] The instance "<encrypting>" has the option encryption, but the instance "<name>" does
    not, so its jobs are stored unencrypted. Each instance needs the option. If plain jobs are intended, set the option
    with write: false.`,
  /** The `redact` hook has failed for a field, so the whole field is hidden. */
  REDACT_HOOK_FAILED: `[once] The redact hook <how> for the field "<field>", so the whole field is hidden. The hook must
    return a JSON value synchronously for any input.`,
  /** The dashboard's guard does not read the request. Let the guard check the user that your login has set. */
  DASHBOARD_GUARD_BLIND: `The guard of the dashboard at <path> <problem>. Unless the guard finds the user elsewhere,
    such as in CLS, anybody who gets around your proxy or middleware can read and change jobs. Let the guard read what
    your login has set: guard: ({ request }) => (request.user ?? request.raw?.user)?.email`,

  METRICS_PATH_TAKEN: `The app has its own route for GET <path>, so Ratchet does not serve its metrics there. Set
    prometheus.path to another path, or to false if your route already serves the metrics.`,
  METRICS_WITHOUT_SERVER: `The metrics are not served at <path>, because this app has no HTTP server. Set
    prometheus.port to serve them on a separate server.`,
  /** The metrics have reached `maxNames` or `maxLanes`, and count further names as `_other`. */
  METRICS_TOO_MANY_LABELS: `[once for each <kind>] The metrics count <label:value> and any further <kind> as "<other>",
    because <option> is <bound>. Raise <option>, or do not put ids into job names and lane names.`,
  METER_PROVIDER_MISSING: `No OpenTelemetry MeterProvider is registered, so no metrics are sent to OpenTelemetry.
    ${START_THE_SDK}, or set openTelemetry.metrics to false.`,
  CONTEXT_MANAGER_MISSING: `No OpenTelemetry context manager is registered, so jobs are not connected to the traces of
    their callers. ${START_THE_SDK}, or set openTelemetry.traces to false.`,
  BAGGAGE_TOO_LARGE: `[once] The baggage and trace state have <bytes> bytes, which is more than the maximum of
    <maxBytes>. The job continues the trace, but without them. Reduce the baggage.`,
} as const;
