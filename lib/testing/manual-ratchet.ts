/** Puts an app that imports the real `RatchetModule` under the control of the tester, by overriding some of its providers. */
import type { FactoryProvider } from '@nestjs/common';
import { Intake } from '../client/intake/intake.js';
import { StepParts } from '../client/step-parts.js';
import { INTAKE_SERVICES, intakeOptions, STEP_SERVICES, stepParts } from '../nest/providers.js';
import { madeOf } from '../nest/services.js';
import { missingLimits } from '../nest/store-providers.js';
import { LimitStore } from '../store/limit-store.js';
import { optionRefusal } from '../support/input/option-section.js';
import { accept, readInput } from '../support/input/reader.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { manualProviders, TESTER_SERVICES, testerOf } from './manual-providers.js';
import { ManualRuntime } from './manual-runtime.js';
import { SharedStore } from './shared-store.js';
import { RecordingIntake, type Traces } from './traces.js';

/** What is asked of a `TestingModuleBuilder` of @nestjs/testing. */
export interface OverridableBuilder {
  overrideProvider(token: unknown): {
    useFactory(options: { factory: (...parts: never[]) => unknown; inject?: unknown[] }): unknown;
  };
}

export interface ManualRatchetOptions {
  /**
   * What the tester runs: the jobs that were enqueued through this application, their children and the jobs of its schedules; or all that
   * the database holds, for a test in which another application enqueues. @defaultValue `'own'`
   */
  readonly jobs?: 'own' | 'all';
}

/**
 * Switches the engine of an application under test off: everything else stays as it is, the database included, and
 * {@link RatchetTester} runs its jobs, one exchange at a time. Time travel moves the clock of the application's own store.
 *
 * @param builder - of an application that imports `RatchetModule`.
 * @returns the same builder.
 * @throws InvalidOptionError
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
  { jobs = 'own' }: ManualRatchetOptions = {},
): Builder {
  readInput(jobs, 'manualRatchet.jobs', optionRefusal, accept.oneOf(['own', 'all'], '"own", "all"'));
  for (const { provide, inject, useFactory: factory } of overrides(jobs === 'own'))
    builder.overrideProvider(provide).useFactory({ factory, inject });
  return builder;
}

function overrides(ownOnly: boolean): FactoryProvider[] {
  // An override cannot add a provider, so the intake carries the traces.
  const tracesOf = (intake: Intake): Traces => (intake as RecordingIntake).traces;
  return [
    ...manualProviders(Date.now),
    madeOf(Intake, INTAKE_SERVICES, (given) => new RecordingIntake(intakeOptions(given))),
    madeOf(LimitStore, ['store', 'intake'], ({ store: { limits }, intake }) =>
      limits ? tracesOf(intake).watchLimits(limits) : missingLimits(),
    ),
    madeOf(StepParts, STEP_SERVICES, (given) =>
      stepParts(given, given.store.steps && tracesOf(given.intake).watchSteps(given.store.steps)),
    ),
    madeOf(RatchetRuntime, [...TESTER_SERVICES, 'transactions', 'worker'], (app) => {
      const shared = new SharedStore({ ...app, traces: tracesOf(app.intake), ownOnly });
      return new ManualRuntime(app.worker, testerOf(app, shared, app.transactions));
    }),
  ];
}
