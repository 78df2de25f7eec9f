/** The errors of recurring schedules. row.ts explains the format. */
import { asSentence, counted, showValue, withFullStop, wrongValue } from '../wording.js';
import { type ErrorTable, INVALID, type WithCause } from './row.js';

export const SCHEDULE_ERRORS = {
  /** A schedule with `scope: 'node'` runs without a job, so its method cannot use `ctx.enqueue` or `ctx.snooze`. */
  NODE_RUN_HAS_NO_JOB: {
    name: 'NodeRunError',
    describe: (
      method: string,
      scheduleId: string,
      /** The fix, as an instruction. The message turns it into a sentence of its own. */
      fix: string,
    ) => ({
      text:
        `Schedule ${showValue(scheduleId, 200)} cannot use ctx.${method}, because its scope is ` +
        `'node'. Each node runs such a schedule directly, without creating a job. ${asSentence(fix)} ` +
        "Alternatively, give the schedule the scope 'cluster'.",
      fields: {
        /** The method of `ctx` that was called, such as `snooze`. */
        method,
        scheduleId,
      },
    }),
  },
  /** `adoptCron` is on, but a `@Cron` has an unsupported option. See docs/schedules.md#coming-from-nestjsschedule. */
  CRON_NOT_ADOPTABLE: {
    name: 'CronNotAdoptableError',
    describe: (
      owner: string,
      option: string,
      value: unknown,
      /** The last sentence of the message, which says why the option is not supported and what to do instead. */
      fix: string,
    ) => ({
      text:
        `${owner}: adoptCron cannot adopt a @Cron whose ${option} is ${showValue(value)}. ` + asSentence(fix),
      fields: {
        /** The class and method that have the `@Cron`, such as `ReportJobs.daily`. */
        owner,
        /** The unsupported option of `@Cron`, such as `initialDelay`. */
        option,
        value,
      },
    }),
  },
  /**
   * `adoptCron` is on, but `ScheduleModule` also runs the `@Cron` methods. Use
   * `ScheduleModule.forRoot({ cronJobs: false })`.
   *
   * Each occurrence would run as a job, and also on every node.
   */
  CRON_STILL_LOCAL: {
    name: 'CronStillLocalError',
    describe: () =>
      'adoptCron is on, but ScheduleModule would also run the @Cron methods of this app on every ' +
      'node. Use ScheduleModule.forRoot({ cronJobs: false }). @Interval, @Timeout and SchedulerRegistry will ' +
      'keep working.',
  },
  /** The cron expression or interval of a schedule is invalid or never due. See docs/schedules.md#times. */
  RECURRING_BAD_EXPRESSION: {
    name: 'InvalidRecurrenceError',
    http: [400, 'The cron expression or interval is invalid.'],
    describe: (owner: string, value: unknown, problem: string, options?: WithCause) => ({
      text: `${owner}: ${showValue(value)} ${withFullStop(problem)}`,
      fields: {
        /** Identifies the schedule, by its class and method or by its id. */
        owner,
        value,
        /**
         * The text that follows the invalid value in the message, such as `never occurs`. It says what is wrong and how
         * to fix it.
         */
        problem,
      },
      options,
    }),
  },
  /**
   * The time zone is invalid. Use an IANA name, such as `Europe/Lisbon`.
   *
   * Offsets and most abbreviations are rejected too.
   */
  RECURRING_BAD_TIME_ZONE: {
    name: 'InvalidTimeZoneError',
    http: [400, 'The time zone is invalid.'],
    describe: (owner: string, value: unknown, problem: string, options?: WithCause) => ({
      text: `${owner}: ${showValue(value)} ${problem}`,
      fields: {
        /** Identifies the schedule, by its class and method or by its id. */
        owner,
        value,
        /**
         * The text that follows the invalid value in the message, such as `is not an IANA time zone.` It says what is
         * wrong and how to fix it.
         */
        problem,
      },
      options,
    }),
  },
  /**
   * An option of `@Recurring` or an argument of `RecurringScheduler` is invalid.
   *
   * No schedule was read or changed.
   */
  INVALID_RECURRING_OPTION: {
    name: 'InvalidRecurringOptionError',
    http: INVALID,
    describe: (owner: string, option: string, value: unknown, allowed: string, options?: WithCause) => ({
      text: `${owner}: ${option} ${wrongValue(value, allowed, option)}`,
      fields: {
        /** The decorated method, such as `ReportJobs.daily`, or the call, such as `create("daily-digest")`. */
        owner,
        /** The path of the option, such as `misfire.catchUp`. */
        option,
        value,
        allowed,
      },
      options,
    }),
  },
  /** The payload of a `@Recurring` is not JSON, or does not fit the job's schema or the schedule's `limits`. */
  RECURRING_BAD_PAYLOAD: {
    name: 'RecurringPayloadError',
    http: INVALID,
    describe: (
      owner: string,
      scheduleId: string,
      /** Why the payload was rejected. This is the message of the error in `cause`, and is appended unchanged. */
      problem: string,
      options: { cause: unknown },
    ) => ({
      text: `${owner}: The payload of @Recurring ${showValue(scheduleId)} was rejected. ${problem}`,
      fields: {
        /** The decorated method, such as `ReportJobs.daily`. */
        owner,
        scheduleId,
      },
      options,
    }),
  },
  /** Two `@Recurring` or `@Cron` decorators share an id, or two modules provide the same class. */
  DUPLICATE_SCHEDULE: {
    name: 'DuplicateScheduleError',
    describe: (
      scheduleId: string,
      first: string,
      second: string,
      /** The decorator that the advice in the message names: `@Recurring` or `@Cron`. */
      decorator = '@Recurring',
      /** The advice at the end of the message. */
      fix = decorator === '@Cron' ? 'Give each @Cron a unique name.' : 'Give each @Recurring a unique id.',
    ) => ({
      text: `${second}: The schedule id ${showValue(scheduleId, 200)} is already used by ${first}. ${fix}`,
      fields: { scheduleId },
    }),
  },
  /** A schedule with this id already exists. Pass `ifExists`, call `update`, or choose another id. */
  RECURRING_SCHEDULE_EXISTS: {
    name: 'RecurringScheduleExistsError',
    http: [409, 'The schedule already exists.'],
    describe: (scheduleId: string, annotated: string | undefined) => ({
      text:
        `create: The schedule ${showValue(scheduleId, 200)} already exists. ` +
        (annotated === undefined
          ? "Set ifExists to 'keep' or 'replace', or call update() instead."
          : `It is declared by @Recurring on ${annotated}, and create() cannot replace such a schedule. ` +
            'Use another id.'),
      fields: {
        scheduleId,
        /**
         * The method whose `@Recurring` declares the existing schedule. `undefined` if the schedule was made by
         * `create`.
         */
        annotated,
      },
    }),
  },
  /**
   * No schedule has this id.
   *
   * The schedule never existed, or has been deleted.
   */
  RECURRING_SCHEDULE_NOT_FOUND: {
    name: 'RecurringScheduleNotFoundError',
    http: [404, 'The schedule does not exist.'],
    describe: (call: string, scheduleId: string, near: string | undefined, reason?: string, hint = '') => {
      const fix =
        near === undefined
          ? 'It was never created, it was deleted, or its decorator was removed.'
          : `Did you mean ${showValue(near, 200)}?`;
      return {
        text:
          `${call}: There is no recurring schedule with the id ` +
          `${showValue(scheduleId, 200)}. ${reason ?? fix}${hint}`,
        fields: { scheduleId },
      };
    },
  },
  /** `update` and `delete` do not work on a `@Recurring` schedule. Change the decorator in your source code. */
  RECURRING_SCHEDULE_ANNOTATED: {
    name: 'AnnotatedScheduleError',
    http: [409, 'This schedule cannot be changed.'],
    describe: (
      /** The method that was called: `update` or `delete`. */
      call: string,
      scheduleId: string,
      owner: string,
    ) => {
      const fix = {
        update: 'Change the decorator and deploy. You can still call pause() and resume() for this schedule.',
        delete:
          'Remove the decorator, which makes the schedule dormant and deletable, and deploy. ' +
          'Until then, call pause() to stop the schedule on all nodes.',
      }[call];
      return {
        text:
          `${call}: The schedule ${showValue(scheduleId, 200)} is declared by @Recurring ` +
          `on ${owner}, so it can only be changed in the code. ${fix}`,
        fields: { scheduleId },
      };
    },
  },
  /** Another schedule (`error.holder`) already has this business key. */
  RECURRING_BUSINESS_KEY_HELD: {
    name: 'ScheduleKeyHeldError',
    http: [409, 'Such a schedule already exists.'],
    describe: (call: string, businessKey: string, holder: string) => ({
      text:
        `${call}: businessKey ${showValue(businessKey, 200)} is held by the schedule ` +
        `${showValue(holder, 200)}. Delete or update() that schedule, or use another key.`,
      fields: {
        businessKey,
        /** The id of the schedule that has the key. */
        holder,
      },
    }),
  },
  /**
   * `trigger` does not work on a schedule with `scope: 'node'`. Call the schedule's method directly.
   *
   * Each node runs such a schedule directly, so there is no job to create.
   */
  RECURRING_SCHEDULE_OF_NODES: {
    name: 'NodeScheduleError',
    describe: (call: string, scheduleId: string) => ({
      text:
        `${call}: The schedule ${showValue(scheduleId, 200)} has the scope 'node', so ` +
        'each node runs it directly and there is no job to create. ' +
        "Call the method yourself, or give the schedule the scope 'cluster'.",
      fields: { scheduleId },
    }),
  },
  /** Another caller kept changing the schedule. Repeat the call. */
  RECURRING_SCHEDULE_CONTENDED: {
    name: 'ScheduleContendedError',
    retryable: true,
    describe: (call: string, scheduleId: string, tries: number) => ({
      text:
        `${call}: Another caller kept changing the schedule ` +
        `${showValue(scheduleId, 200)}, ` +
        `so this call gave up after ${counted(tries, 'attempt')}. Try again.`,
      fields: { scheduleId },
    }),
  },
  /**
   * A `@Recurring` decorator uses the id of a schedule that was made by `recurring.create`.
   *
   * A decorator never replaces such a schedule.
   */
  RECURRING_SCHEDULE_ID_TAKEN: {
    name: 'ScheduleIdTakenError',
    describe: (
      scheduleId: string,
      /** The decorated method, such as `ReportJobs.daily`. */
      owner: string,
      /** The name of the existing schedule. */
      name: string,
    ) => ({
      text:
        `${owner}: The id ${showValue(scheduleId, 200)} is already used by the schedule ` +
        `${showValue(name, 200)}, which was made by RecurringScheduler.create. ` +
        'Give the @Recurring another id, or delete that schedule.',
      fields: { scheduleId },
    }),
  },
  /**
   * This node could not save a `@Recurring` schedule, because other nodes kept changing the schedule. Restart this
   * node.
   *
   * This can happen when nodes with different code start at the same time.
   */
  RECURRING_REGISTRATION_CONTENDED: {
    name: 'ScheduleRegistrationError',
    retryable: true,
    describe: (scheduleIds: readonly string[], tries: number) => ({
      text:
        'Other nodes kept changing the ' +
        `${scheduleIds.length === 1 ? 'schedule' : 'schedules'} ` +
        `${scheduleIds.map((id) => showValue(id, 200)).join(', ')}, so this node gave up registering after ` +
        `${counted(tries, 'attempt')}. Restart this node.`,
      fields: { scheduleIds },
    }),
  },
} satisfies ErrorTable;
