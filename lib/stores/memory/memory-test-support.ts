/**
 * Implements `TestSupport` for the memory store, so that the tester of `manualRatchet` can clean up after a test. A
 * test may have moved the store's clock forward with `travel`. The cleanup ignores that offset, so it can recognize
 * data from after such a move by its future timestamp.
 */
import { parentIdOf } from '../../store/rules/claims.js';
import type { TestSupport, TestTraces } from '../../store/upkeep/test-support.js';
import { ageMs, type MemoryNode } from './cluster-table.js';
import { limitKeyId } from './limits/key-queues.js';
import type { MemoryData, MemorySession } from './memory-session.js';
import { identityOf } from './steps/step-table.js';

export function memoryTestSupport(session: MemorySession): TestSupport {
  const { data } = session;
  const run = <Result>(work: (now: Date) => Result): Promise<Result> =>
    session.run((travelled) => work(new Date(travelled.getTime() - session.offsetMs)));
  const isTester = ({ registration }: MemoryNode): boolean => !registration.graceMs;
  const liveNodes = (now: Date): MemoryNode[] =>
    [...data.cluster.nodes.values()].filter(
      ({ heartbeatAt, registration: { graceMs = 0 } }) =>
        ageMs(heartbeatAt, now) < Math.max(graceMs, session.context.graceMs),
    );
  return {
    erase: (traces) => run(() => erase(data, traces)),
    keepPermits: ({ id, claimSeq, permits = [] }, bucketId, forMs) =>
      session.run((now) => {
        const kept = data.limits.stillKept(now);
        if (kept.some((one) => one.id === id && one.claimSeq === claimSeq)) return;
        data.limits.kept = [
          ...kept,
          { id, claimSeq, permits, bucketId, until: new Date(now.getTime() + forMs) },
        ];
      }),
    rewindSignals: (signals) =>
      run((now) => {
        const identities = new Set(signals.map(identityOf));
        const sent = [...data.steps.signals.values()]
          .flat()
          .filter(({ identity }) => identities.has(identity));
        for (const moment of sent.flatMap((signal) => [signal, signal.first]))
          if (moment.at > now.getTime()) Object.assign(moment, { at: now.getTime() });
      }),
    holdSchedules: (ref, ids) =>
      run((now) => {
        const own = data.cluster.node(ref);
        if (own)
          Object.assign(own, { heartbeatAt: now, registration: { ...own.registration, schedules: ids } });
        for (const { id: nodeId, registration } of liveNodes(now)) {
          const scheduleId = registration.schedules?.find((id) => ids.includes(id));
          if (scheduleId !== undefined && nodeId !== ref.id) return { nodeId, scheduleId };
        }
        return undefined;
      }),
    rewindSchedules: (plans, ownJobIds) =>
      run((now) => {
        const live = liveNodes(now);
        for (const { id, nextAt } of plans) {
          const schedule = data.schedules.byId.get(id);
          if (!schedule) continue;
          const isFree = !live.some((node) => isTester(node) && node.registration.schedules?.includes(id));
          const left = [...data.schedules.liveJobs(schedule)]
            .filter((job) => ownJobIds.includes(job.id) || (isFree && job.createdAt > now))
            .filter(
              ({ state }) => state.status !== 'running' || !live.some((node) => node.id === state.node),
            );
          erase(data, { jobIds: left.map((job) => job.id) });
          if (!isFree) continue;
          const { occurrences, waiting } = schedule;
          for (const [atMs, { decidedAt }] of occurrences) if (decidedAt > now) occurrences.delete(atMs);
          waiting.splice(0, Infinity, ...waiting.filter(({ at }) => occurrences.has(at.getTime())));
          const hasEnded = !schedule.nextAt && schedule.spec.until !== undefined && !schedule.paused;
          if (nextAt && (hasEnded || (schedule.nextAt && schedule.nextAt > nextAt))) schedule.nextAt = nextAt;
          if (!schedule.lastAt || schedule.lastAt <= now) continue;
          const ranMs = [...occurrences].filter(
            ([atMs, one]) => one.outcome === 'enqueued' && atMs <= now.getTime(),
          );
          schedule.lastAt = ranMs.sort(([one], [other]) => one - other).at(-1)?.[1].scheduledFor;
          if (schedule.lastSucceeded && schedule.lastSucceeded > now) schedule.lastSucceeded = undefined;
        }
      }),
  };
}

function erase({ jobs, steps, batches, limits }: MemoryData, traces: Partial<TestTraces> | 'all'): void {
  const all = traces === 'all';
  const { jobIds = [], signals = [], inboxes = [], batchIds = [], limitKeys = [] } = all ? {} : traces;
  const family = new Set(jobIds);
  const shouldErase = (jobId = ''): boolean => all || family.has(jobId);
  for (let known = 0; known < family.size;) {
    known = family.size;
    for (const { job } of jobs.all) if (shouldErase(parentIdOf(job))) family.add(job.id);
  }
  for (const job of [...jobs.all]) if (shouldErase(job.id)) jobs.delete(job);
  for (const [key, { id }] of jobs.idempotencyKeys) if (shouldErase(id)) jobs.idempotencyKeys.delete(key);
  for (const [id, { state }] of batches.byId) {
    if (!shouldErase(state.parentId) && !batchIds.includes(id)) continue;
    batches.byId.delete(id);
    batches.openIds.delete(id);
  }
  const identities = new Set(signals.map(identityOf));
  steps.deleteSignals(({ identity }) => all || identities.has(identity));
  steps.inboxes.delete(({ inbox }) => all || inboxes.includes(inbox));
  limits.kept = limits.kept.filter(({ id }) => !shouldErase(id));
  const permits = new Set(limitKeys.map(({ limit, key }) => limitKeyId(limit, key)));
  for (const byPermit of [limits.starts, limits.budgets.byId, limits.holdsMs, limits.breakers.byId])
    for (const permit of byPermit.keys()) if (all || permits.has(permit)) byPermit.delete(permit);
  limits.queues.relistAll();
}
