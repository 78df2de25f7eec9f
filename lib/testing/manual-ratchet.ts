/** Puts an app that imports the real `RatchetModule` under the control of the tester, by overriding some of its providers. */
import { type FactoryProvider } from '@nestjs/common';
import { Intake } from '../client/intake/intake.js';
import { JobMaker } from '../client/job-maker.js';
import { StepParts } from '../client/step-parts.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import { EngineEvents } from '../events/engine-events.js';
import { made, madeByName, OPEN_STORE, RESOLVED_OPTIONS, WORKER_PARTS } from '../nest/ports.js';
import { transactionsOf } from '../nest/providers.js';
import { type ResolvedOptions } from '../nest/resolve-options.js';
import { LimitStore } from '../store/limit-store.js';
import { missingPart } from '../store/missing-part.js';
import { type StoreConnection } from '../store/store.js';
import { optionRefusal } from '../support/input/option-section.js';
import { accept, readInput } from '../support/input/reader.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import { APP_TOKENS, type AppParts, manualProviders, testerOf } from './manual-providers.js';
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
  const providers = [...manualProviders(Date.now), ...recorders(), runtimeProvider(jobs === 'own')];
  for (const { provide, inject, useFactory: factory } of providers)
    builder.overrideProvider(provide).useFactory({ factory, inject });
  return builder;
}

/** These providers record what the app writes. */
function recorders(): FactoryProvider[] {
  return [
    made(
      Intake,
      [OPEN_STORE, ClusterMessages, EngineEvents, RESOLVED_OPTIONS],
      (
        store: StoreConnection,
        messages,
        events,
        { transaction: ambient, intake: buffer }: ResolvedOptions,
      ) => {
        const transactions = transactionsOf(store);
        return new RecordingIntake({ store: store.jobs, transactions, messages, events, ambient, buffer });
      },
    ),
    made(LimitStore, [OPEN_STORE, Intake], ({ limits }: StoreConnection, intake) =>
      limits
        ? tracesOf(intake).watchLimits(limits)
        : missingPart(LimitStore, () => new LimitsUnsupportedError('RatchetLimits')),
    ),
    made(
      StepParts,
      [OPEN_STORE, Intake, JobMaker, ClusterMessages, EngineEvents],
      ({ jobs: store, steps, waitGraph }: StoreConnection, intake, maker, messages, events) => {
        if (!steps || !waitGraph) return null;
        const watched = tracesOf(intake).watchSteps(steps);
        return new StepParts({ store, steps: watched, waitGraph, intake, maker, messages, events });
      },
    ),
  ];
}

function runtimeProvider(ownOnly: boolean): FactoryProvider {
  const tokens = { ...APP_TOKENS, worker: WORKER_PARTS };
  return madeByName(RatchetRuntime, tokens, (app: AppParts & { worker: WorkerParts }) => {
    const shared = new SharedStore({ ...app, store: app.connection, traces: tracesOf(app.intake), ownOnly });
    return new ManualRuntime(app.worker, testerOf(app, shared));
  });
}

/** An override cannot add a provider, so the intake carries the traces. */
function tracesOf(intake: AppParts['intake']): Traces {
  return (intake as RecordingIntake).traces;
}
