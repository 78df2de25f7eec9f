/**
 * Implements `JobScheduler.signal`: validates and saves a signal, in the caller's transaction if there is one.
 * The waiting jobs are woken only after the commit.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { accept, isPlainObject, type RulesFor } from '../../support/input/reader.js';
import { makeDefinition } from '../../jobs/definition/define-job.js';
import {
  readStepInput,
  SIGNAL_RULES,
  type SignalDefinition,
  type SignalOptions,
} from '../../jobs/definition/steps.js';
import { recorderOfCaller } from '../../jobs/current-job.js';
import type { CallNote, KeepNote } from '../../jobs/replayable-call.js';
import { refuseMissingChoices, signalChoice } from '../../jobs/rules/tenant-choices.js';
import { newId } from '../../support/randomness.js';
import type { SignalScope } from '../../store/steps/step-store.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import type { StepParts } from './step-parts.js';
import { transactionRule } from '../enqueue/transaction-option.js';

const PLACEHOLDER_DEFINITION = makeDefinition('signal');

/** An operator's signal has the scope that the operator has stated, whatever the context of the request says. */
export const statedScopes = new WeakMap<SignalDefinition, SignalScope>();

interface SavedSignal extends CallNote {
  /**
   * The id of a signal that has joined a transaction. A replay cannot tell whether that transaction was committed, so it
   * sends the signal again with this id. No job receives one id twice.
   */
  readonly uncertainId?: string;
}

/** Validates the definition of a signal, for `scheduler.signal` and `scheduler.signalOrStart`. */
export function readSignal({ maker }: StepParts, call: string, signal: unknown) {
  const isSignal = (value: unknown): value is SignalDefinition =>
    isPlainObject(value) && typeof value['name'] === 'string' && typeof value['for'] === 'function';
  const definition = readStepInput(
    call,
    'signal',
    signal,
    accept.when(isSignal, 'a signal from defineSignal(). Pass the key as an option, and do not call for().'),
  );
  const { name, schema, instance } = definition;
  maker.route?.requireOwn(`The signal ${JSON.stringify(name)}`, instance);
  // A signal's payload gets the same validation and size limit as a job's payload.
  const asJob = { ...PLACEHOLDER_DEFINITION, name, schema };
  return {
    definition,
    name,
    scope: (): SignalScope | undefined => statedScopes.get(definition) ?? scopeOf(definition, maker),
    capture: (payload: unknown): string | undefined => maker.capture(asJob, payload).json,
    /** The promise may be awaited later, without an unhandled rejection in between. */
    checkPayload: (payload: unknown): Promise<string> => {
      const checking = maker.payload(asJob, payload);
      checking.catch(() => undefined);
      return checking;
    },
  };
}

export function sendSignal(
  parts: StepParts,
  signal: unknown,
  payload: unknown,
  options: unknown,
): Promise<void> {
  const { store, intake, maker, waker, onPerTenant } = parts;
  const { definition, name, ...sent } = readSignal(parts, 'signal', signal);
  const rules = {
    key: SIGNAL_RULES.key,
    id: SIGNAL_RULES.key,
    transaction: transactionRule(() => intake.inTransaction()),
  } satisfies RulesFor<SignalOptions<unknown>>;
  const {
    key = '',
    id: givenId,
    transaction,
  } = readStepInput(`signal(${JSON.stringify(name)})`, 'options', options, (input) => {
    // Reject `key: undefined`. That usually means a missing id, and no job would receive the signal.
    if (isPlainObject(options) && 'key' in options) rules.key(input.at('key'));
    return input.orEmpty().fields(rules);
  });
  const scope = sent.scope();
  if (definition.perTenant) onPerTenant();
  const checking = sent.checkPayload(payload);
  const send = (id: string): Promise<void> =>
    intake.choose({ name: 'scheduler.signal', isSignal: true }, transaction, (chosen) =>
      intake.within(
        chosen,
        async (inside) => store.signal({ name, key, id, ...scope, payload: await checking }, inside),
        waker.signaled,
      ),
    );
  const id = givenId ?? newId();
  const recorder = recorderOfCaller();
  const json = recorder && sent.capture(payload);
  if (!recorder || json === undefined) return send(id);
  const isJoined = Boolean(transaction ?? intake.inTransaction());
  return recorder.makeOnce({
    identity: {
      kind: 'signal',
      name,
      keys: JSON.stringify([key, givenId]),
      tenant: maker.tenantOf(scope),
      inputs: [json],
      isSafeToRepeat: givenId !== undefined,
    },
    run: (keep?: KeepNote<SavedSignal>) => send(id).then(() => keep?.(isJoined ? { uncertainId: id } : {})),
    answerOf: ({ uncertainId }) => (uncertainId === undefined ? undefined : send(uncertainId)),
  });
}

/** A global signal records its sender too, because the definition may be `perTenant` by the time that a job waits. */
function scopeOf({ name, perTenant }: SignalDefinition, maker: JobMaker): SignalScope | undefined {
  const hasTenants = maker.context?.tenant !== undefined;
  if (hasTenants && perTenant === undefined) refuseMissingChoices([signalChoice(name)]);
  const tenant = hasTenants ? maker.origins.of(name)?.tenant : undefined;
  if (perTenant && tenant === undefined)
    throw ratchetError('TENANT_REQUIRED', `The signal ${JSON.stringify(name)}`);
  return tenant === undefined ? undefined : { tenant, ...(perTenant && { perTenant }) };
}
