/**
 * Implements `JobScheduler.signal`: validates and saves a signal, in the caller's transaction if there is one.
 * The waiting jobs are woken only after the commit.
 */
import { accept, isPlainObject, type RulesFor } from '../support/input/reader.js';
import { makeDefinition } from '../jobs/define-job.js';
import { readStepInput, SIGNAL_RULES, type SignalDefinition, type SignalOptions } from '../jobs/steps.js';
import { newId } from '../support/randomness.js';
import { warnIfReplayed } from './job-maker.js';
import type { StepParts } from './step-parts.js';
import { transactionRule } from './transaction-option.js';

const PLACEHOLDER_DEFINITION = makeDefinition('signal');

export function sendSignal(
  { store, intake, maker, waker }: StepParts,
  signal: unknown,
  payload: unknown,
  options: unknown,
): Promise<void> {
  const isSignal = (value: unknown): value is SignalDefinition =>
    isPlainObject(value) && typeof value['name'] === 'string' && typeof value['for'] === 'function';
  const { name, schema, instance } = readStepInput(
    'signal',
    'signal',
    signal,
    accept.when(isSignal, 'a signal from defineSignal(). Pass the key as an option, and do not call for().'),
  );
  maker.route?.requireOwn(`The signal ${JSON.stringify(name)}`, instance);
  const rules = {
    key: SIGNAL_RULES.key,
    id: SIGNAL_RULES.key,
    transaction: transactionRule(() => intake.inTransaction()),
  } satisfies RulesFor<SignalOptions<unknown>>;
  const {
    key = '',
    id = newId(),
    transaction,
  } = readStepInput(`signal(${JSON.stringify(name)})`, 'options', options, (input) => {
    // Reject `key: undefined`. That usually means a missing id, and no job would receive the signal.
    if (isPlainObject(options) && 'key' in options) rules.key(input.at('key'));
    return input.orEmpty().fields(rules);
  });
  warnIfReplayed('signal', () => options);
  // A signal's payload gets the same validation and size limit as a job's payload.
  const checking = maker.payload({ ...PLACEHOLDER_DEFINITION, name, schema }, payload);
  checking.catch(() => undefined);
  return intake.choose({ name: 'scheduler.signal', isSignal: true }, transaction, (chosen) =>
    intake.within(
      chosen,
      async (inside) => store.signal({ name, key, id, payload: await checking }, inside),
      waker.signaled,
    ),
  );
}
