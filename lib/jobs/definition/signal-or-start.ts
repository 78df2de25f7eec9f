/** Declares the public options of `JobScheduler.signalOrStart`. */
import type { EnqueueItemOptions } from './enqueue-options.js';
import type { JobDefinition } from './job-definition.js';
import type { SignalOptions } from './steps.js';

/**
 * The options of `JobScheduler.signalOrStart`. The job's `payload` and its options, such as `priority`, are used only if
 * a job has to be started.
 */
export type SignalOrStartOptions<In, Out, Result, Transaction> = Omit<SignalOptions<Transaction>, 'key'> &
  Pick<
    EnqueueItemOptions,
    'priority' | 'lane' | 'tags' | 'metadata' | 'maxRetries' | 'backoff' | 'timeout' | 'limitKey'
  > & {
    /** The definition of the job that receives the signal. */
    job: JobDefinition<In, Out, Result>;
    /** The key of that job, as in `enqueue`. */
    businessKey: string;
  } & (undefined extends In ? { payload?: NoInfer<In> } : { payload: NoInfer<In> });
