/** An `Intake` and a `JobScheduler` without a Nest module. A test gives the parts that it looks at, and the others are inert. */
import { Intake, type IntakeOptions } from '../../lib/client/enqueue/intake/intake.js';
import { JobScheduler, type JobSchedulerParts } from '../../lib/client/job-scheduler.js';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { DEFAULTS } from '../../lib/settings/defaults.js';
import { noReasons, noResults } from './results.js';

type Given<Parts, Needed extends keyof Parts> = Pick<Parts, Needed> & Partial<Parts>;

export function testIntake(options: Given<IntakeOptions, 'store' | 'messages' | 'transactions'>): Intake {
  const { bufferedJobs: jobs, bufferedBytes: bytes } = DEFAULTS.intake;
  return new Intake({ events: new EngineEvents(), buffer: { jobs, bytes }, ...options });
}

export function testScheduler(
  parts: Given<JobSchedulerParts, 'intake' | 'maker' | 'store' | 'messages'>,
): JobScheduler {
  return new JobScheduler({
    remover: undefined as never,
    streams: undefined as never,
    restorer: undefined as never,
    spooledResults: noResults,
    events: new EngineEvents(),
    results: noResults,
    reasons: noReasons,
    logs: { read: () => Promise.resolve([]) },
    // A cancel tells the waker, in case the job has a parent.
    steps: { waker: { childEnded: () => {} } } as unknown as JobSchedulerParts['steps'],
    buckets: { lanes: () => Promise.resolve([]) },
    ...parts,
  });
}
