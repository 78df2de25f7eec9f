/** The type and the validation of the action with which an operator sends a signal. Called by `readAction`. */
import { findInexactNumber } from '../../support/input/json-numbers.js';
import type { Input } from '../../support/input/reader.js';
import { readStepName, SIGNAL_RULES } from '../../jobs/steps.js';

export interface SignalAction {
  readonly kind: 'signal';
  readonly signal: string;
  readonly key?: string;
  readonly id?: string;
  readonly payload?: unknown;
}

export function parseSignalAction(input: Input): SignalAction {
  const rules = { signal: readStepName, key: SIGNAL_RULES.key, id: SIGNAL_RULES.key, payload: readPayload };
  return { kind: 'signal', ...input.fields(rules, { also: ['kind'], required: ['signal'] }) };
}

/** A string is parsed as JSON that the operator typed. Any other value has already been parsed. */
function readPayload(input: Input): unknown {
  if (typeof input.value !== 'string') return input.value;
  let payload: unknown;
  try {
    payload = JSON.parse(input.value);
  } catch {
    return input.refuse('valid JSON, such as {"by":"ann"}. To send a string, put it in double quotes.');
  }
  const inexact = findInexactNumber(input.value);
  return inexact === undefined
    ? payload
    : input
        .with(inexact)
        .refuse(
          `cannot be stored exactly as a JavaScript number, and would become ${Number(inexact)}. ` +
            'Write the number as a string, in double quotes.',
        );
}
