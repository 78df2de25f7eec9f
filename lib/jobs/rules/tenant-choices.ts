/**
 * In an app with tenants, each signal and each limit with a key must say whether the tenants share it. This file finds the
 * definitions that do not. `TenantChoiceCheck` rejects them at boot, and each use of a signal or limit checks again.
 *
 * Nest's container holds neither signals nor the jobs that a process only enqueues. So `defineSignal` and `defineJob` leave
 * their missing choices here, for the next app that boots.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { isInternalLimit, isKeyed, type LimitDefinition } from '../definition/limits.js';
import type { RoutedJob } from './instance-route.js';

export interface MissingChoice {
  /** Names the definition, and the option that it lacks. */
  readonly text: string;
  /** The instance or group that uses the definition. */
  readonly instance?: string | undefined;
}

interface LimitedJob extends RoutedJob {
  readonly limits?: readonly LimitDefinition[] | undefined;
}

/** An app can define signals for ever, for example one for each order, and no later boot may come to take them. */
const MAX_NEW_CHOICES = 1_000;
const newChoices = new Map<string, MissingChoice>();

export function noteMissingChoices(choices: readonly MissingChoice[]): void {
  for (const choice of choices)
    if (newChoices.size < MAX_NEW_CHOICES) newChoices.set(`${choice.instance} ${choice.text}`, choice);
}

/** Returns the choices that were noted since the last call, and forgets them. */
export function takeMissingChoices(): MissingChoice[] {
  const choices = [...newChoices.values()];
  newChoices.clear();
  return choices;
}

export function signalChoice(name: string, instance?: string): MissingChoice {
  return { text: `The signal ${showValue(name)} needs perTenant in the options of defineSignal.`, instance };
}

export function limitChoice(job: LimitedJob, limit: LimitDefinition): MissingChoice {
  const { name } = limit;
  const keys = isKeyed(limit) ? 'has a key' : 'gets keys from the enqueue option limitKey';
  const text =
    name === job.name
      ? `The job ${showValue(name)} needs limitPerTenant in its definition, because its own limit ${keys}.`
      : `The limit ${showValue(name)} needs perTenant in the options of defineLimit, because it ${keys}.`;
  return { text, instance: job.instance };
}

export function lacksChoice({ name, perTenant }: LimitDefinition): boolean {
  return perTenant === undefined && !isInternalLimit(name);
}

export function missingChoicesOf(job: LimitedJob): MissingChoice[] {
  return (job.limits ?? []).flatMap((limit) =>
    lacksChoice(limit) && isKeyed(limit) ? limitChoice(job, limit) : [],
  );
}

/** @throws `TENANT_CHOICE_MISSING`, unless the list is empty. */
export function refuseMissingChoices(choices: readonly MissingChoice[]): void {
  if (choices.length > 0)
    throw ratchetError('TENANT_CHOICE_MISSING', [...new Set(choices.map(({ text }) => text))].sort());
}
