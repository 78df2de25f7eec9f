/**
 * Puts an app that imports the real `RatchetModule` under the control of `RatchetTester`, by overriding some of the
 * module's providers. Users call `manualRatchet` in tests that have a database.
 */
import type { FactoryProvider } from '@nestjs/common';
import { Intake } from '../client/enqueue/intake/intake.js';
import { StepParts } from '../client/workflows/step-parts.js';
import { INTAKE_SERVICES, intakeOptions, STEP_SERVICES, stepParts } from '../nest/providers.js';
import { providerWithServices } from '../nest/services.js';
import { LimitStore } from '../store/limits/limit-store.js';
import { ScheduleStore } from '../store/schedules/schedule-store.js';
import { optionRefusal, readOption } from '../support/input/option-section.js';
import { accept, readInput } from '../support/input/reader.js';
import { wallClockMs } from '../support/timing/clock.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { manualProviders, TESTER_SERVICES, testerOf } from './manual-providers.js';
import { ManualRuntime } from './manual-runtime.js';
import { declaredHere } from './schedule-rows.js';
import { SharedStore } from './shared-store.js';
import { readScheduleFilter, type ScheduleFilter, type SchedulesOption } from './test-schedules.js';
import { RecordingIntake, type Traces } from './traces.js';
import { forEachConfiguredName } from '../nest/instances/configured-names.js';
import { renameProviders } from '../nest/instances/instance-tokens.js';

/** The part of `TestingModuleBuilder` from `@nestjs/testing` that {@link manualRatchet} uses. */
export interface OverridableBuilder {
  overrideProvider(token: unknown): {
    useFactory(options: { factory: (...parts: never[]) => unknown; inject?: unknown[] }): unknown;
  };
}

/** The options of {@link manualRatchet}. */
export interface ManualRatchetOptions {
  /**
   * Which jobs the tester runs.
   *
   * - `'own'`: the jobs that this application enqueued, their children, and the jobs of its schedules.
   * - `'all'`: all jobs in the database. Use this if another application enqueues the jobs.
   *
   * @defaultValue `'own'`
   */
  readonly jobs?: 'own' | 'all';
  /**
   * Which recurring schedules fire when the tester moves the clock: `false` for none, a list of ids, or a function that
   * is called with each id. `RatchetTester.fire` works for every schedule.
   *
   * @defaultValue `true`, so all schedules fire
   */
  readonly schedules?: SchedulesOption | undefined;
}

/**
 * Stops an application under test from running jobs automatically. You run the jobs with {@link RatchetTester} instead,
 * one at a time. Everything else stays real, including the database. Moving the tester's clock changes the time only
 * for this application's store. Each named instance gets a tester of its own.
 *
 * Tests on one schema share schedules, limits and signals, so give each parallel test its own `schema`, or at least its own
 * keys:
 *
 * - If a test moves its clock an hour ahead and uses up a rate limit, the other tests must wait that extra hour.
 * - `clear()` and `app.close()` reset the rate limits and holds of every key that the app used, also for other apps.
 * - `RatchetLimits.pause` and `set` apply until you call `resume` or `clear` on `RatchetLimits`.
 *
 * You can empty or drop Ratchet's tables while no app is running.
 *
 * @param builder - The testing module builder of an application that imports `RatchetModule`.
 * @returns The same builder.
 * @throws `INVALID_OPTION` if an option is invalid.
 *
 * @example
 * ```ts
 * const app = await manualRatchet(Test.createTestingModule({ imports: [AppModule] })).compile();
 * await app.init();
 * await app.get(OrderDesk).place(order); // commits order and job together
 * await RatchetTester.of(app).drain();
 * ```
 */
export function manualRatchet<Builder extends OverridableBuilder>(
  builder: Builder,
  { jobs = 'own', schedules }: ManualRatchetOptions = {},
): Builder {
  readInput(jobs, 'manualRatchet.jobs', optionRefusal, accept.oneOf(['own', 'all'], '"own" or "all"'));
  const fires = readOption(schedules, 'manualRatchet.schedules', readScheduleFilter);
  const ofDefault = overrides(jobs === 'own', fires);
  // The overrides inject only providers of their own instance. Nest ignores the override of a token that the app lacks.
  const tokens = new Set(ofDefault.flatMap(({ provide, inject = [] }) => [provide, ...inject]));
  // A module that is loaded lazily calls `forRoot` as late as during `compile()`.
  forEachConfiguredName(builder, (name) => {
    for (const provider of renameProviders(name, ofDefault, tokens)) {
      const { provide, inject, useFactory: factory } = provider as FactoryProvider;
      builder.overrideProvider(provide).useFactory({ factory, inject });
    }
  });
  return builder;
}

function overrides(ownOnly: boolean, fires: ScheduleFilter): FactoryProvider[] {
  // An override cannot add a new provider, so the `Traces` object is kept as a field of the `Intake` provider.
  const tracesOf = (intake: Intake): Traces => (intake as RecordingIntake).traces;
  return [
    ...manualProviders(wallClockMs),
    providerWithServices(Intake, INTAKE_SERVICES, (given) => new RecordingIntake(intakeOptions(given))),
    providerWithServices(LimitStore, ['store', 'intake'], ({ store: { limits }, intake }) =>
      tracesOf(intake).watchLimits(limits),
    ),
    providerWithServices(ScheduleStore, ['store', 'handlers'], ({ store, handlers }) =>
      declaredHere(store.schedules, handlers),
    ),
    providerWithServices(StepParts, STEP_SERVICES, (given) =>
      stepParts(given, tracesOf(given.intake).watchSteps(given.store.steps)),
    ),
    providerWithServices(RatchetRuntime, [...TESTER_SERVICES, 'transactions', 'worker'], (app) => {
      const shared = new SharedStore({ ...app, traces: tracesOf(app.intake), ownOnly });
      return new ManualRuntime(
        app.worker,
        testerOf(app, { shared, fires, transactionsOf: () => app.transactions }),
      );
    }),
  ];
}
