/** A signal that a person sends: its type, and its reader. */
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

export function signalActionOf(input: Input): SignalAction {
  const rules = { signal: readStepName, key: SIGNAL_RULES.key, id: SIGNAL_RULES.key, payload: readPayload };
  return { kind: 'signal', ...input.fields(rules, { also: ['kind'], required: ['signal'] }) };
}

/** A text is JSON as it was typed; anything else came as JSON already. */
function readPayload(input: Input): unknown {
  if (typeof input.value !== 'string') return input.value;
  let payload: unknown;
  try {
    payload = JSON.parse(input.value);
  } catch {
    return input.refuse('JSON, like {"by":"ann"}; a text stands in double quotes');
  }
  const inexact = findInexactNumber(input.value);
  return inexact === undefined
    ? payload
    : input
        .with(inexact)
        .refuse(
          `a number that JavaScript can hold exactly; this one would become ${Number(inexact)}, so write it as a string, in double quotes`,
        );
}
