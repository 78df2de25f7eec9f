/**
 * The errors of recurring schedules. They are thrown for `@Recurring` when the app starts, and by `RecurringScheduler`.
 */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue, withFullStop, wrongValue } from './wording.js';

/** The cron expression or interval of a schedule is invalid or never due. See docs/recurring/times.md. */
export class InvalidRecurrenceError extends RatchetError {
  override readonly code = 'RECURRING_BAD_EXPRESSION';

  constructor(
    /** Identifies the schedule, by its class and method or by its id. */
    readonly owner: string,
    readonly value: unknown,
    /**
     * The text that follows the invalid value in the message, such as `never occurs`. It says what is wrong and how to
     * fix it.
     */
    readonly problem: string,
    options?: { cause?: unknown },
  ) {
    super(`RECURRING_BAD_EXPRESSION: ${owner}: ${showValue(value)} ${withFullStop(problem)}`, options);
  }
}

/**
 * The time zone is invalid. Use an IANA name, such as `Europe/Lisbon`.
 *
 * Offsets and most abbreviations are rejected too.
 */
export class InvalidTimeZoneError extends RatchetError {
  override readonly code = 'RECURRING_BAD_TIME_ZONE';

  constructor(
    /** Identifies the schedule, by its class and method or by its id. */
    readonly owner: string,
    readonly value: unknown,
    /**
     * The text that follows the invalid value in the message, such as `is not an IANA time zone.` It says what is wrong
     * and how to fix it.
     */
    readonly problem: string,
    options?: { cause?: unknown },
  ) {
    super(`RECURRING_BAD_TIME_ZONE: ${owner}: ${showValue(value)} ${problem}`, options);
  }
}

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

/** The payload of a `@Recurring` is not JSON, or does not fit the job's schema or the schedule's `limits`. */
export class RecurringPayloadError extends RatchetError {
  override readonly code = 'RECURRING_BAD_PAYLOAD';

  constructor(
    /** The decorated method, such as `ReportJobs.daily`. */
    readonly owner: string,
    readonly scheduleId: string,
    /** Why the payload was rejected. This is the message of the error in `cause`, and is appended unchanged. */
    problem: string,
    options: { cause: unknown },
  ) {
    super(
      `RECURRING_BAD_PAYLOAD: ${owner}: The payload of @Recurring ${showValue(scheduleId)} was rejected. ${problem}`,
      options,
    );
  }
}

/** Two `@Recurring` or `@Cron` decorators share an id, or two modules provide the same class. */
export class DuplicateScheduleError extends RatchetError {
  override readonly code = 'DUPLICATE_SCHEDULE';

  constructor(
    readonly scheduleId: string,
    first: string,
    second: string,
    /** The decorator that the advice in the message names: `@Recurring` or `@Cron`. */
    decorator = '@Recurring',
    /** The advice at the end of the message. */
    fix = decorator === '@Cron' ? 'Give each @Cron a unique name.' : 'Give each @Recurring a unique id.',
  ) {
    super(
      `DUPLICATE_SCHEDULE: ${second}: The schedule id ${showValue(scheduleId, 200)} is already used by ${first}. ${fix}`,
    );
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

/**
 * A `@Recurring` decorator uses the id of a schedule that was made by `recurring.create`.
 *
 * A decorator never replaces such a schedule.
 */
export class ScheduleIdTakenError extends RatchetError {
  override readonly code = 'RECURRING_SCHEDULE_ID_TAKEN';

  constructor(
    readonly scheduleId: string,
    /** The decorated method, such as `ReportJobs.daily`. */
    owner: string,
    /** The name of the existing schedule. */
    name: string,
  ) {
    super(
      `RECURRING_SCHEDULE_ID_TAKEN: ${owner}: The id ${showValue(scheduleId, 200)} is already used by the schedule ` +
        `${showValue(name, 200)}, which was made by RecurringScheduler.create. ` +
        'Give the @Recurring another id, or delete that schedule.',
    );
  }
}

/**
 * This node could not save a `@Recurring` schedule, because other nodes kept changing the schedule. Restart this node.
 *
 * This can happen when nodes with different code start at the same time.
 */
export class ScheduleRegistrationError extends RatchetError {
  override readonly code = 'RECURRING_REGISTRATION_CONTENDED';
  override readonly retryable = true;

  constructor(
    readonly scheduleIds: readonly string[],
    tries: number,
  ) {
    super(
      `RECURRING_REGISTRATION_CONTENDED: Other nodes kept changing the ` +
        `${scheduleIds.length === 1 ? 'schedule' : 'schedules'} ` +
        `${scheduleIds.map((id) => showValue(id, 200)).join(', ')}, so this node gave up registering after ` +
        `${counted(tries, 'attempt')}. Restart this node.`,
    );
  }
}
