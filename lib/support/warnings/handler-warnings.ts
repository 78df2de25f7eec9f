/**
 * The warnings about the code of handlers and steps. Each states a fact, unless it is the only sign of a silent loss.
 * warning.ts explains the format.
 */

export const HANDLER_WARNINGS = {
  /** A call such as `ctx.emit` has no effect, because the execution had already ended or was aborted. */
  CALLED_TOO_LATE: `[once for each <jobName> and <call>] <call> has no effect, because it was called after <when>. Await
    everything that the handler starts.`,
  /** A job was started for unread workflow signals, but succeeded without receiving any. */
  SIGNALS_IGNORED: `[every 1m for each <jobName>] Job <jobName:value> was started for the unread signals of the business key
    <key:value>, but has succeeded without receiving any of them. They wait for the key's next job. Make the handler wait for each signal
    that signalOrStart sends to it.`,
  /** A job waits for an Observable that has not completed. */
  OBSERVABLE_STILL_OPEN: `<subject> returned an Observable that is still open after <seconds> s. The job waits until the
    Observable completes. If it never completes, end it with take(1) or timeout().`,
  /** The teardown of an Observable that a job returned has failed. */
  OBSERVABLE_TEARDOWN_FAILED: '<subject> returned an Observable whose teardown failed. <headline>',
  /** A job's result is not stored. Return JSON data that fits into `limits.resultBytes`. */
  RESULT_NOT_STORED: "[once for each <jobName>] The job's result is not stored, because it is <error>.",
  /** A value of `ctx.progress` is not stored. Pass a small JSON value. */
  PROGRESS_NOT_STORED: `[once for each <jobName>] The value given to ctx.progress is not stored, because it is
    <error>.`,
  CLEANUP_SLOW: `A function given to ctx.defer was still running after <seconds> s. The job continues without waiting
    for it.`,
  /** A job has used most of its `timeout`. Raise the timeout, or split the work. */
  TIMEOUT_NEAR: '<handler> has used <usedMs> ms of its timeout of <timeoutMs> ms.',
  /** A handler is still running after `permitGrace`, so the next job under its limits may run at the same time. */
  PERMITS_EXPIRED: `<handler> is still running at the end of permitGrace, <graceMs> ms after its timeout or cancel. Its
    permits are released, so the next job under the same limits may run at the same time. Make the handler stop when
    ctx.signal is aborted, or raise permitGrace.`,
  /** Your `RetryPolicy` threw an error or returned an invalid delay, so the default policy is used. */
  RETRY_POLICY_FAILED: 'The RetryPolicy <problem>. The default policy is used instead. <headline?>',
  FAILED_PAYLOAD_UNDECODED: `The payload of the failed job <id> could not be decoded, so the failure handler receives it
    as it was stored. The error was: <error>`,
  SECOND_TRANSACTION: `[once for each <jobName>] Job "<jobName>" has started a second transaction inside a transactional
    handler or step. That transaction commits by itself, so a retry repeats its writes. Use the session that Ratchet
    passes as transaction instead.`,
  /** A TypeORM subscriber failed after the commit. The transaction is still committed. */
  SUBSCRIBER_FAILED: `<handler>: A TypeORM subscriber failed after the commit. The transaction is still committed. The
    cause: <error>`,

  GUARD_NEEDS_REQUEST: `[once for each <handler>] A guard of <handler> asked for the HTTP request and rejected the job.
    A job has no request, so its retries will probably fail too. Return true from the guard when context.getType() ===
    'ratchet'.`,

  /** A job without retries runs alone, because `chunk.split` runs each last attempt alone. */
  CHUNK_WITHOUT_RETRIES: `[once for each <handler>] <handler> runs this job alone, because the job has no retries, and
    chunk.split runs a last attempt alone. To run such jobs in chunks, allow a retry or remove split.`,
  /** One bad job may have failed a whole chunk. Call `fail()` on its item, or set `chunk.split`. */
  CHUNK_FAILED: `<handler> failed for a whole chunk of <count> jobs, and the jobs that are not retried fail permanently.
    One bad job may be the cause. <fix>`,

  /** A hold got a value that is not a duration or date, so the limit is held for the job's backoff. */
  HOLD_NOT_A_DURATION: `<call> received <shown>, which is not a duration or date. The limit is held for the job's
    backoff instead, which is <forMs> ms.`,
  /** A hold got a time that is too long, so the limit is held for one day. */
  HOLD_TOO_LONG: `<call> received <shown>, which is too long. The limit is held for one day instead. For a longer hold,
    of up to a year, pass a number of milliseconds. To end the hold sooner, run the command resume-limit for
    <limit:value> <withKey?>. If this job was snoozed, also use run-now on the job.`,
  /** A hold stops all jobs of a limit, because the job has no key. Use a limit with a key, or the scope `'all'`. */
  HOLD_WITHOUT_KEY: `<call> holds all jobs of the limit, because this job has no key for that limit. To hold only one
    key, <fix>. To hold all jobs, use scope 'all'.`,
  /** Trial jobs have ended without running a step, so their circuit breaker stays half-open. */
  TRIALS_WITHOUT_STEP: `<count> trials of job <jobName:value> have succeeded or snoozed without running a step, so their
    circuit breaker stays half-open and starts one job at a time. If the handler calls the service outside a step, move
    that call into ctx.step. To poll the service, use a loop of steps and ctx.sleep instead of ctx.snooze. To close the
    breaker yourself, resume the limit.`,
  /** A step closed a circuit breaker, but the job failed right afterwards. */
  BREAKER_CLOSED_EARLY: `The step <step:value> of job <jobName:value> has closed a circuit breaker, but <failure> failed
    right afterwards. On this node, a step of <jobName:value> no longer closes a breaker, unless a failure shows that
    the step calls the service. To avoid this, give the breaker to a child job that only calls the service.`,

  /** A handler returned without awaiting a step or wait. */
  STEP_NOT_AWAITED: `[once for each <jobName>] The handler returned without awaiting <call>, so the job succeeds without
    it. Await every step and wait, and use for…of or Promise.all instead of forEach. If the call has lost a race, or is
    meant to end with the handler, no change is needed.`,
  /** A handler was still awaiting work outside any step when its job stopped at a wait or a long retry. */
  WORK_OUTSIDE_STEP: `[once for each <jobName>] The handler <what> after the job had already stopped at a wait or a long
    retry, because the handler was still awaiting async work outside any step. That code runs again only when the job
    continues. Move the async work into a step, and use ctx.sleep instead of setTimeout.`,
  STEPS_REORDERED: `The handler did not call its steps in the recorded order, so this replay returns their results in
    the order of the calls. This is expected after a deploy that reorders steps. Otherwise the handler probably does
    slow work between two steps. Move that work into a step.`,
  /** A job has many steps, and every replay reads them all. Use `ctx.all`, or enqueue another job. */
  STEPS_MANY: 'This job has <count> steps, and every replay has to read all of them. <fix>',
  /** A job has large step results, which every replay must read. */
  STEPS_LARGE: `[once for each <jobName>] The steps of this job have recorded more than <size>, and every replay has to
    read all of it. Store large results elsewhere, and return their ids from the steps. To enforce a limit, set
    limits.stepBytes.`,
  STEP_RERUN_AFTER_WAIT: `[once for each <jobName>] Step "<step>" runs again after a wait, because the transaction
    around it was rolled back and the handler caught the error. Put the transaction and its catch block inside one
    step.`,
  STEPS_IN_FOREIGN_TRANSACTION: `[once for each <jobName>] The steps of this job run inside a transaction on another
    database, so Ratchet cannot tell whether their writes were committed. After a rollback, a retry skips these steps
    although their writes are lost. Open the transactions inside the steps instead.`,
  UNDO_BESIDE_RUNNING_STEP: `The undo starts although a step of an earlier execution is still running, so that step may
    take effect after its compensation. Pass the step's signal to the calls that the step makes.`,
  UNDO_TIMED_OUT: `The job has timed out while its steps were being undone, so some compensations may not have run. If
    the job goes to the dead letter, redrive it to finish the undo.`,
} as const;
