/** Validates the action with which an operator sends a signal. Called by `readAction`, and for the preview and the action. */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { findInexactNumber } from '../../support/input/json-numbers.js';
import type { Input } from '../../support/input/reader.js';
import { readStepName, SIGNAL_RULES } from '../../jobs/definition/steps.js';
import { readTenant } from '../../jobs/rules/tenants.js';
import { OPERATOR, type SignalScope, type StepStore } from '../../store/steps/step-store.js';

export type AwaitedSignals = Pick<StepStore, 'isAwaited' | 'isAwaitedPerTenant'>;

export interface SignalAction {
  readonly kind: 'signal';
  readonly signal: string;
  readonly key?: string;
  readonly id?: string;
  readonly tenant?: string;
  readonly payload?: unknown;
}

export function parseSignalAction(input: Input): SignalAction {
  const rules = { signal: readStepName, key: SIGNAL_RULES.key, id: SIGNAL_RULES.key, payload: readPayload };
  return {
    kind: 'signal',
    ...input.fields({ ...rules, tenant: readTenant }, { also: ['kind'], required: ['signal'] }),
  };
}

/**
 * An operator has no definition, so the waiting jobs show whether the signal is `perTenant`. If no job waits yet, a signal
 * without a tenant is kept from later `perTenant` waits. It would otherwise end the waits of all tenants.
 *
 * @throws `TENANT_REQUIRED` or `TENANT_CONFLICT` if the jobs wait in the other scope.
 */
export async function checkSignalScope(
  steps: AwaitedSignals,
  { signal: name, key = '', tenant }: SignalAction,
): Promise<{ readonly scope: SignalScope; readonly isAwaited: boolean }> {
  const isAwaited = await steps.isAwaited({ name, key });
  const isPerTenant = await steps.isAwaitedPerTenant({ name, key });
  if (tenant === undefined) {
    if (isPerTenant)
      throw ratchetError(
        'TENANT_REQUIRED',
        `The signal ${showValue(name)}`,
        'no tenant is named. Add --tenant ID.',
      );
    return { scope: isAwaited ? {} : { tenant: OPERATOR }, isAwaited };
  }
  if (isAwaited && !isPerTenant)
    throw ratchetError(
      'TENANT_CONFLICT',
      `The signal ${showValue(name)} is not perTenant for the jobs that wait for it. ` +
        'Leave out --tenant to send it to the jobs of all tenants. ' +
        'If the signal has become perTenant since the job began to wait, run "run-now ID" first.',
    );
  return {
    scope: { tenant, perTenant: true },
    isAwaited: await steps.isAwaitedPerTenant({ name, key, tenant }),
  };
}

/** A string is parsed as JSON that the operator typed. Any other value has already been parsed. */
export function readPayload(input: Input): unknown {
  if (typeof input.value !== 'string') return input.value;
  let payload: unknown;
  try {
    payload = JSON.parse(input.value);
  } catch {
    // A payload can hold secrets, so the error has neither the text nor the parser's message, which quotes the text.
    return input
      .with(undefined)
      .refuse(
        'must be valid JSON, such as {"by":"ann"}. Put strings and keys in double quotes, and leave out comments and trailing commas.',
      );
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
