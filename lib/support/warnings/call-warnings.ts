/** The warnings about calls that enqueue, await or change jobs and schedules. warning.ts explains the format. */
import { DOCS } from './warning.js';

export const CALL_WARNINGS = {
  /** A call did not join the transaction around it, so a rollback does not undo the call. The warning names the fix. */
  COMMITS_SEPARATELY: `[once for each <call> and <fix>] <call>, but commits separately, so a rollback does not undo it.
    <fix>`,
  CANCEL_OUTSIDE_SNAPSHOT: `[once] scheduler.cancel found no job in its transaction, but a matching job is live outside.
    Unless the transaction has already canceled that job, the job is newer than its snapshot, and will run. Cancel it
    with transaction: false.`,
  /** On a sharded cluster, a job can start before a plain read shows the data of its transaction. */
  SHARDS_COMMIT_LATE: `[once] Job "<jobName>" was enqueued in a transaction on a sharded cluster. Shards do not commit
    at the same instant, so such a job can start before a plain read shows the data of that transaction. In your
    handlers, read that data with { session: ctx.transaction } and transactional: true, or with { readConcern:
    'snapshot' }. If you already do, no action is needed.`,
  JOB_SENT_AGAIN: `[once for each <jobName>] Job <id> (<jobName:value>) is sent again, because its insert got no reply
    and the job was not found. If the job has history: 'drop', it may already have succeeded, and then runs twice. Pass
    an idempotencyKey to prevent that.`,
  /** A job from the spool may run out of order with another job of its key. See docs/spool.md. */
  RESTORED_OUT_OF_ORDER: `[every 10s for each <jobName>] Job <id> (<jobName>) was restored from the spool <when>. If
    both have the same ordered or debounced key, they may run out of order. Enqueue such jobs with their definition, so
    that they are not spooled. See "Order" in ${DOCS}/spool.md.`,
  /** Jobs lack the tags of their definition, so a filter can miss them. Pass `tags` from SQL or by name. */
  TAGS_NOT_DERIVED: `[every 1m for each <jobName>] <jobs> <problem>, so a filter by tag can miss such jobs. Pass the
    option tags when you enqueue from SQL or by name. Cause: <error>`,
  /** A call names a lane that no node serves. Check the spelling. */
  LANE_UNKNOWN: 'No node serves lane <lane:value>. <near:guess>',

  /** Calls keep postponing a debounced job that has no `maxWait`. */
  DEBOUNCE_ENDLESS: `[once for each <jobName>] Job "<jobName>" (<id>) has waited for <waited>, and another call has
    postponed it. The job never runs while such calls continue. Set debounce.maxWait.`,
  /** A debounced job was paused or rescheduled, so an older payload can run last. Cancel the older job then. */
  DEBOUNCE_REORDERED: '[once for each <jobName>] Job <id> (<jobName:value>) was <action>d. <advice>',
  DEBOUNCE_SKIPPED: `[once for each <jobName>] A job named <jobName:value> was enqueued without its option debounce, for
    example from SQL or with enqueueNamed. Such jobs are not merged, and an older payload can run
    last. Unless you have just added debounce, enqueue these jobs with the handler's definition, or pass the option
    orderKey.`,
  /** A job's `orderKey` does not match its definition. Pass the key that the definition computes, or none. */
  ORDER_KEY_WRONG: `[once for each <jobName>] Job <id> (<jobName:value>) was enqueued with the orderKey <stated:value>,
    but <problem>`,
  LIMIT_UNKNOWN: `[once for each <jobName>] Jobs named <jobName:value> wait, because no worker has their limit
    <limit:value>, and they fail after a day. The handler <handler> has only the name of the job. Unless a deploy is adding
    the limit, give the handler the definition that you enqueue.`,

  JOB_WITHOUT_TENANT: `[once for each <jobName>] Job <id> (<jobName:value>) has no tenant, although its definition or
    one of its limits is perTenant. The job runs without a tenant. This is normal for jobs from before perTenant was
    set. Otherwise enqueue with forTenant(id), or with the option tenant in SQL.`,
  /** `removeTenant` covers only its own instance, and the app has others. */
  TENANT_IN_OTHER_INSTANCES: `[once] removeTenant() covers only <instance>. If tenants also have data in <others>, call
    it there too.`,
  /** A call could not delete some `@Recurring` schedules, and they keep running. */
  SCHEDULES_NOT_DELETED: `<call>: <count#@Recurring schedule> cannot be deleted and will keep running: <ids>. Call
    pause(id) to stop a single schedule, or pass { pauseAnnotated: true } to pause all @Recurring schedules with this
    tag.`,
  SCHEDULE_RUNS_DROPPED: `The recurring schedule <id:value> was paused or got new times, so its overdue runs since
    <since> are dropped. To run the schedule once, call trigger().`,

  /** `result()` waits for a job that is not saved yet. In a transaction, await the result after the commit. */
  RESULT_OF_UNSAVED_JOB: 'A caller has been waiting <seconds> s for the result of job <id> while <reason>.',
  /** `result()` waits for a job that cannot start, and the warning says why. To limit the wait, pass `timeout`. */
  RESULT_STALLED: `[once for each <cause>] result() is still waiting for job <id>, which cannot start. <sentence> <fix?>
    To limit the wait, pass the option timeout.`,
  /** A handler awaits a job of its own lane, which may then find no slot. Give that job another lane. */
  RESULT_IN_SAME_LANE: `[once for each <jobName> and <awaitedJob>] The handler of job "<jobName>" is waiting for the
    result of job "<awaitedJob>" in the same lane "<lane>" (concurrency <slots>). If handlers like this fill the lane,
    no slot is left to run the jobs that they are waiting for. <advice>`,
  /** A job awaits `result()` before its transaction has committed a workflow signal. */
  RESULT_BEFORE_SIGNAL: `[once for each <jobName>] Job "<jobName>" awaits result() after it has sent a signal in its
    transaction. The signal arrives only after the commit, so if the awaited job needs the signal, both jobs wait for
    ever. Send it with transaction: false.`,
} as const;
