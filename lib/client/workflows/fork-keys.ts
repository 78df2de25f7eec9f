/**
 * Gives a fork the business key of its call, in the scope of the original's tenant. `forks.ts` calls this file.
 * A fork must leave its original unchanged, so it never replaces or interrupts that job.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import type { ForkOptions } from '../../jobs/definition/steps.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import { type NewJob, scopedKeysOf } from '../../store/jobs/new-job.js';
import { defined } from '../../support/collections/defined.js';
import type { Intake, Submitted } from '../enqueue/intake/intake.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { submitJobs } from '../enqueue/own-key.js';

export type ForkKey = Pick<ForkOptions<never>, 'businessKey' | 'onConflict'>;

/** @throws `TENANT_REQUIRED`, or `INVALID_STEP` for a debounced job. */
export function withKey(maker: JobMaker, fork: NewJob, { businessKey, onConflict }: ForkKey): NewJob {
  if (businessKey === undefined) return fork;
  const definition = maker.knownDefinition(fork.name);
  const tenant = tenantInText(fork.metadata);
  if (definition?.debounce) {
    const why = 'cannot be combined with debounce, which has its own key. Remove businessKey.';
    throw ratchetError('INVALID_STEP', 'fork', 'options.businessKey', businessKey, why);
  }
  if (definition?.perTenant && tenant === undefined)
    throw ratchetError('TENANT_REQUIRED', `The job ${showValue(fork.name)}`);
  const keyed = { ...fork, businessKey, ...defined({ onConflict, tenantField: maker.context?.tenant }) };
  if (!definition) return { ...keyed, isScopeUnknown: true };
  if (tenant === undefined || definition.perTenant === false) return keyed;
  return { ...keyed, ...scopedKeysOf(keyed, tenant) };
}

/**
 * Only the store knows whether the original still holds its key. So a fork that may cancel the holder is first sent
 * with `'reject'`, which writes nothing if the key is taken.
 *
 * @throws `ORIGINAL_HOLDS_KEY`, and the errors of `submitJobs`.
 */
export async function submitFork(
  intake: Pick<Intake, 'submitMany'>,
  building: Promise<NewJob>,
  { businessKey = '', onConflict }: ForkKey,
  transaction: unknown,
): Promise<Submitted | undefined> {
  if (onConflict === 'replace' || onConflict === 'interrupt') {
    const probe = building.then((job): NewJob[] => [{ ...job, onConflict: 'reject' }]);
    const [probed] = await intake.submitMany(probe, transaction);
    if (probed?.outcome !== 'held') return probed;
    const { originalId } = (await building).fork ?? {};
    if (originalId !== undefined && probed.holder === originalId)
      throw ratchetError('ORIGINAL_HOLDS_KEY', originalId, businessKey, onConflict);
  }
  const [submitted] = await submitJobs(
    intake,
    building.then((job) => [job]),
    transaction,
  );
  return submitted;
}
