/**
 * Runs a workload on a store, and returns its history. The run has three phases: the events, a calm time in which the remaining jobs
 * must end, and the shutdown. This file does not know whether the time is virtual.
 */
import { type Store } from '../../../lib/store/store.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import type { AppData } from '../../support/stores/store-entry.js';
import { History } from '../history.js';
import { type Event, type Fault, type Workload } from '../workload/workload.js';
import { Cluster, RETENTION_MS } from './cluster.js';
import { Observer } from './observer.js';
import { Operator } from './operator.js';

export interface Stage {
  readonly store: Store;
  readonly appData?: AppData;
  /** The time between two samples of the live jobs. */
  readonly sampleMs: number;
  /** After the last event, the run waits this long for all jobs to end. */
  readonly patienceMs: number;
  /** The run also waits for its schedules to end. A killed node's lease for firing can outlast a few short samples. */
  readonly waitsForSchedules?: boolean;
}

const FAULT_KINDS: readonly Event['kind'][] = [
  'serviceOutage',
  'kill',
  'drain',
  'freeze',
  'cutOff',
  'unregister',
  'badDeploy',
  'badNetwork',
];
/** The operator of the calm time is slow enough that a lost wakeup shows before the operator's next call hides it. */
const SAMPLES_BETWEEN_UNBLOCKS = 12;
/** A killed node keeps the lease for archiving for up to 5 minutes, and the other nodes ask for that lease every 5 minutes. */
const ARCHIVE_TAKEOVER_MS = 10 * 60_000;

export async function runWorkload(workload: Workload, stage: Stage): Promise<History> {
  const history = new History();
  const cluster = new Cluster(workload, history, stage.store, stage.appData);
  try {
    const observer = new Observer(await cluster.start(), history, workload);
    const operator = new Operator(workload, history, cluster, observer);
    const watchUntil = async (
      isOver: (liveJobs: number) => boolean | Promise<boolean>,
      isCalm = false,
    ): Promise<void> => {
      const giveUpMs = history.nowMs + workload.durationMs + stage.patienceMs;
      for (
        let count = 1;
        !(await isOver((await observer.check()).jobs.size)) && history.nowMs < giveUpMs;
        count++
      ) {
        if (isCalm && count % SAMPLES_BETWEEN_UNBLOCKS === 0) await operator.unblockJobs();
        await sleep(realTime, stage.sampleMs);
      }
    };

    const startMs = history.nowMs;
    for (const event of workload.events)
      cluster.track(
        sleep(realTime, event.atMs).then(() =>
          isFault(event) ? cluster.strike(event) : operator.act(event),
        ),
      );
    await watchUntil(() => cluster.isSettled && history.nowMs >= startMs + workload.durationMs);

    if (workload.settings.retention) {
      // Nothing is sampled during the long stop, so the observer first notes the jobs that end in the drain.
      const stopMs = history.nowMs;
      const stop = cluster.stopAllNodes(RETENTION_MS * 1.5);
      await sleep(realTime, workload.settings.drainTimeoutMs + 5_000);
      await observer.check();
      await stop;
      history.retentionMs = history.nowMs;
      const mayHaveLostArchiver = (): boolean =>
        workload.settings.retention === 'archive' &&
        history.disturbances.some(({ kind, fromMs }) => kind === 'kill' && fromMs > stopMs);
      await watchUntil(
        () =>
          history.nowMs > history.retentionMs! + 10_000 + (mayHaveLostArchiver() ? ARCHIVE_TAKEOVER_MS : 0),
      );
    }

    // Two empty samples in a row are needed, because a schedule or a failure creates its next job after the last job has ended.
    let emptySamples = 0;
    const lastDueMs = Math.max(
      0,
      ...workload.events.map((event) =>
        event.kind === 'schedule' ? startMs + event.atMs + (event.count + 1) * event.everyMs : 0,
      ),
    );
    await watchUntil(async (liveJobs) => {
      const isEmpty = liveJobs === 0 && cluster.isSettled && history.nowMs > lastDueMs;
      emptySamples =
        isEmpty && !(stage.waitsForSchedules && (await observer.hasOpenSchedule())) ? emptySamples + 1 : 0;
      return emptySamples > 5;
    }, true);
    await cluster.settle();
    if (workload.settings.accounts) await operator.accounts.finish(stage.sampleMs, stage.patienceMs);
    // A repetition shows whether retention has deleted a key that a live job still holds.
    if (workload.settings.retention)
      for (const event of workload.events) if (event.kind === 'order') await operator.act(event);
    await observer.finish();
    await cluster.world.readers.finish();
    history.committed = await stage.appData?.committed();
  } catch (error) {
    history.surprises.push((error as Error).stack ?? String(error));
  } finally {
    await cluster.close();
  }
  return history;
}

function isFault(event: Event): event is Event & Fault {
  return FAULT_KINDS.includes(event.kind);
}
