/**
 * The errors of recurring schedules. They are thrown for `@Recurring` when the app starts, and by `RecurringScheduler`.
 */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue, wrongValue } from './wording.js';

/**
 * An option of `@Recurring` or an argument of `RecurringScheduler` is invalid.
 *
 * No schedule was read or changed.
 */
export class InvalidRecurringOptionError extends RatchetError {
  override readonly code = 'INVALID_RECURRING_OPTION';

  constructor(
    /** The decorated method, such as `ReportJobs.daily`, or the call, such as `create("daily-digest")`. */
    readonly owner: string,
    /** The path of the option, such as `misfire.catchUp`. */
    readonly option: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_RECURRING_OPTION: ${owner}: ${option} ${wrongValue(value, allowed)}`, options);
  }
}

/** A schedule with this id already exists. Pass `ifExists`, call `update`, or choose another id. */
export class RecurringScheduleExistsError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_EXISTS';

  constructor(
    readonly scheduleId: string,
    /**
     * The method whose `@Recurring` declares the existing schedule. `undefined` if the schedule was made by `create`.
     */
    readonly annotated: string | undefined,
  ) {
    super(
      `RECURRING_SCHEDULE_EXISTS: create: The schedule ${showValue(scheduleId, 200)} already exists. ` +
        (annotated === undefined
          ? "Set ifExists to 'keep' or 'replace', or call update() instead."
          : `It is declared by @Recurring on ${annotated}, and create() cannot replace such a schedule. ` +
            'Use another id.'),
    );
  }
}

/**
 * No schedule has this id.
 *
 * The schedule never existed, or has been deleted.
 */
export class RecurringScheduleNotFoundError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_NOT_FOUND';

  constructor(
    call: string,
    readonly scheduleId: string,
    near: string | undefined,
    reason?: string,
    hint = '',
  ) {
    const fix =
      near === undefined
        ? 'It was never created, it was deleted, or its decorator was removed.'
        : `Did you mean ${showValue(near, 200)}?`;
    super(
      `RECURRING_SCHEDULE_NOT_FOUND: ${call}: There is no recurring schedule with the id ` +
        `${showValue(scheduleId, 200)}. ${reason ?? fix}${hint}`,
    );
  }
}

/** `update` and `delete` do not work on a `@Recurring` schedule. Change the decorator in your source code. */
export class AnnotatedScheduleError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_ANNOTATED';

  constructor(
    /** The method that was called: `update` or `delete`. */
    call: string,
    readonly scheduleId: string,
    owner: string,
  ) {
    const fix = {
      update: 'Change the decorator and deploy. You can still call pause() and resume() for this schedule.',
      delete:
        'Remove the decorator, or set enabled: false in it, and deploy. ' +
        'Until then, call pause() to stop the schedule on all nodes.',
    }[call];
    super(
      `RECURRING_SCHEDULE_ANNOTATED: ${call}: The schedule ${showValue(scheduleId, 200)} is declared by @Recurring ` +
        `on ${owner}, so it can only be changed in the code. ${fix}`,
    );
  }
}

/** Another schedule (`error.holder`) already has this business key. */
export class ScheduleKeyHeldError extends RatchetError {
  override readonly code = 'RECURRING_BUSINESS_KEY_HELD';

  constructor(
    call: string,
    readonly businessKey: string,
    /** The id of the schedule that has the key. */
    readonly holder: string,
  ) {
    super(
      `RECURRING_BUSINESS_KEY_HELD: ${call}: businessKey ${showValue(businessKey, 200)} is held by the schedule ` +
        `${showValue(holder, 200)}. Delete or update() that schedule, or use another key.`,
    );
  }
}

/**
 * `trigger` does not work on a schedule with `scope: 'node'`. Call the schedule's method directly.
 *
 * Each node runs such a schedule directly, so there is no job to create.
 */
export class NodeScheduleError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_OF_NODES';

  constructor(
    call: string,
    readonly scheduleId: string,
  ) {
    super(
      `RECURRING_SCHEDULE_OF_NODES: ${call}: The schedule ${showValue(scheduleId, 200)} has the scope 'node', so ` +
        'each node runs it directly and there is no job to create. ' +
        "Call the method yourself, or give the schedule the scope 'cluster'.",
    );
  }
}

/** Another caller kept changing the schedule. Repeat the call. */
export class ScheduleContendedError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_CONTENDED';
  override readonly retryable = true;

  constructor(
    call: string,
    readonly scheduleId: string,
    tries: number,
  ) {
    super(
      `RECURRING_SCHEDULE_CONTENDED: ${call}: Another caller kept changing the schedule ` +
        `${showValue(scheduleId, 200)}, ` +
        `so this call gave up after ${counted(tries, 'attempt')}. Try again.`,
    );
  }
}
