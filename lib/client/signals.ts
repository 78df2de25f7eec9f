/** `JobScheduler.signal`: checks a signal, and sends it by itself or in the caller's transaction. */
import { uuidv7 } from 'uuidv7';
import { accept, isPlainObject, type RulesFor } from '../support/input/reader.js';
import { makeDefinition } from '../jobs/define-job.js';
import { readStepInput, SIGNAL_RULES, type SignalDefinition, type SignalOptions } from '../jobs/steps.js';
import type { StepParts } from './step-parts.js';

const RULES = {
  key: SIGNAL_RULES.key,
  id: SIGNAL_RULES.key,
  transaction: (input) => input.value ?? input.refuse('a transaction; to send outside of one leave it out'),
} satisfies RulesFor<SignalOptions<unknown>>;

const BARE = makeDefinition('signal');

export function sendSignal(
  { store, intake, maker, waker }: StepParts,
  signal: unknown,
  payload: unknown,
  options: unknown,
): Promise<void> {
  const isSignal = (value: unknown): value is SignalDefinition =>
    isPlainObject(value) && typeof value['name'] === 'string' && typeof value['for'] === 'function';
  const { name, schema } = readStepInput(
    'signal',
    'signal',
    signal,
    accept.when(isSignal, 'what defineSignal() returned, without for(); the key is an option'),
  );
  const {
    key = '',
    id = uuidv7(),
    transaction,
  } = readStepInput(`signal(${JSON.stringify(name)})`, 'options', options, (input) => {
    // An id that is undefined by mistake must not become a signal for nobody.
    if (isPlainObject(options) && 'key' in options) RULES.key(input.at('key'));
    return input.orEmpty().fields(RULES);
  });
  // Checked and bounded as the payload of a job is.
  const checking = maker.payload({ ...BARE, name, schema }, payload);
  checking.catch(() => undefined);
  return intake.within(
    transaction,
    async (inside) => store.signal({ name, key, id, payload: await checking }, inside),
    waker.signaled,
  );
}
