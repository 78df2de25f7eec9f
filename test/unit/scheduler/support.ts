import {
  type ClusterSignal,
  NoCoordinator,
  type Wakeup,
} from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { type Submitted } from '../../../lib/client/enqueue/intake/intake.js';
import { JobMaker, type JobMakerOptions } from '../../../lib/client/enqueue/job-maker.js';
import { type JobSchedulerParts } from '../../../lib/client/job-scheduler.js';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { testScheduler } from '../../support/client-parts.js';

/** A scheduler whose jobs go into a list. */
export function listScheduler(
  overrides: {
    answer?: (job: NewJob) => Submitted;
    maker?: Partial<JobMakerOptions>;
    store?: Partial<JobSchedulerParts['store']>;
  } = {},
) {
  const jobs: NewJob[] = [];
  const transactions: unknown[] = [];
  const wakeups: Wakeup[] = [];
  const signals: ClusterSignal[] = [];
  const messages = new ClusterMessages(new NoCoordinator(), 'test-node');
  messages.onWakeup((wakeup) => wakeups.push(wakeup));
  messages.onSignal((signal) => signals.push(signal));
  const answer = overrides.answer ?? (({ id }) => ({ outcome: 'created', id }));
  const maker = new JobMaker({
    payloadBytes: 1_000_000,
    idempotencyExpiryMs: 86_400_000,
    ...overrides.maker,
  });
  const unasked = () => Promise.reject(new Error('the store was asked'));
  const scheduler = testScheduler({
    maker,
    messages,
    intake: {
      async submit(making, transaction) {
        const job = await making;
        jobs.push(job);
        transactions.push(transaction);
        return answer(job);
      },
      async submitMany(making, transaction) {
        const many = await making;
        jobs.push(...many);
        transactions.push(transaction);
        return many.map(answer);
      },
      async submitBuffered(making) {
        jobs.push(...(await making));
        return { saved: Promise.resolve() };
      },
      inTransaction: () => false,
      choose: (_, given, write) => write(given),
      warnCannotJoin: () => undefined,
      within: (transaction, work) => work(transaction),
    },
    store: {
      get: unasked,
      executions: unasked,
      cancel: unasked,
      redrive: unasked,
      holderOf: unasked,
      find: unasked,
      count: unasked,
      countControllable: unasked,
      failedInBatches: unasked,
      control: unasked,
      now: unasked,
      discard: unasked,
      leftOutAmong: () => Promise.resolve([]),
      countWorkflows: () => Promise.resolve({}),
      failedWorkflows: () => Promise.resolve({ workflows: [], next: undefined }),
      ...overrides.store,
    },
  });
  return { scheduler, maker, jobs, transactions, wakeups, signals };
}
