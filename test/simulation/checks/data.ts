/** Checks what happens to the app's values: payloads, contexts, encryption, transactions and retention. */
import { RETENTION_MS } from '../cluster/cluster.js';
import { type Result } from '../cluster/handlers.js';
import { API_KEY } from '../cluster/service.js';
import { type Call } from '../history.js';
import { stepsOf } from '../workload/workload.js';
import { AFTERMATH_MS, type Facts, type Job, problem, type Rules } from './facts.js';
import { duplicatesIn } from './lists.js';

/** The errors that a handler of the simulation can meet. */
const EXPECTED_ERRORS =
  /^(ServiceError|UnrecoverableError|AbortError|StepFailedError|BatchFailedError|JobFailedError|JobCanceledError|EXECUTION_ENDED|CLAIM_LOST|STORE_FAULT|ENQUEUE_IN_DOUBT)$/;
/** A log line with one of these shows a bug, although the engine went on. */
const BUGS =
  /TypeError|RangeError|ReferenceError|Cannot read prop|is not a function|is not iterable|[Uu]nhandled/;

export const DATA_RULES: Rules = {
  *'a handler gets the payload that was enqueued'(facts) {
    for (const [call, job] of facts.calls)
      if (!call.isPayloadIntact || call.label !== job.calls[0]!.label)
        yield problem(`Claim ${call.claimSeq} got another payload.`, job);
  },

  *'a job runs as the tenant that enqueued it'(facts) {
    if (!facts.workload.settings.hasTenants) return;
    for (const [call, job] of facts.calls.filter(([each]) => !isInMixedChunk(facts, each))) {
      const wrong = [call, ...call.works].find(({ tenant }) => tenant !== job.plan.tenant);
      if (wrong)
        yield problem(`Claim ${call.claimSeq} ran as ${wrong.tenant}, not as ${job.plan.tenant}.`, job);
    }
  },

  *'a change of a schedule without a new payload keeps its context'(facts) {
    for (const [call, job] of facts.calls)
      if (
        facts.workload.settings.hasTenants &&
        facts.wasRenamed(call) &&
        !isInMixedChunk(facts, call) &&
        call.tenant !== job.plan.tenant
      )
        yield problem(`The job ran as ${call.tenant}.`, job);
  },

  *'a chunk with the jobs of several tenants runs as none of them'(facts) {
    for (const [call, job] of facts.calls)
      if (isInMixedChunk(facts, call) && call.tenant !== undefined)
        yield problem(`The chunk ran as ${call.tenant}.`, job);
  },

  *'a chunk never runs in a context that no caller had'(facts) {
    for (const [call, job] of facts.calls)
      if (call.tenant === 'nobody') yield problem('The context has a tenant without an id.', job);
  },

  *'with encryption, the store gets no readable value'({ history }) {
    for (const request of history.plaintextRequests)
      yield problem(`The request ${request} had a readable secret.`);
  },

  *'the secret in an error is neither stored nor logged'({ jobs, history }) {
    for (const job of jobs)
      for (const { error } of job.endings)
        if (error?.includes(API_KEY)) yield problem(`The job shows "${error}".`, job);
    for (const { line } of history.logs) if (line.includes(API_KEY)) yield problem(line);
  },

  *'the writes of a transactional handler or step commit once, with its record'(facts) {
    const { committed } = facts.history;
    for (const job of committed ? facts.jobs : []) {
      const written = job.calls
        .flatMap(({ works }) => works)
        .filter(({ id }) => committed!.includes(String(id)));
      const steps = stepsOf(job.definition).filter(({ isTransactional }) => isTransactional);
      const ending = facts.wasDropped(job) ? undefined : job.endings.at(-1);
      const recorded = [
        ...(job.definition.isTransactional && ending?.status === 'succeeded' ? [ending.result] : []),
        ...job.calls
          .flatMap(({ marks }) => marks)
          .filter(({ kind, part }) => kind === 'passed' && steps.some(({ name }) => name === part))
          .map(({ value }) => value),
      ] as Result[];
      if (recorded.some(({ workId }) => !committed!.includes(String(workId))))
        yield problem('A recorded write is missing.', job);
      const snoozes = job.calls.filter(({ end }) => end === 'snoozed').flatMap(({ works }) => works);
      const final = written.filter((work) => !snoozes.includes(work));
      if (duplicatesIn(final.map(({ idempotencyKey }) => idempotencyKey)).length > 0)
        yield problem('A write was committed twice.', job);
      if (job.definition.isTransactional && ending && ending.status !== 'succeeded' && final.length > 0)
        yield problem(`The job has ${ending.status}, but its write was committed.`, job);
    }
  },

  *'a job from the scheduler commits with the writes of its transactional handler'(facts) {
    for (const [{ notices, works, claimSeq }, job] of facts.calls) {
      const hasCommitted = works.some(({ id }) => facts.history.committed?.includes(String(id)));
      if ('handler' in notices && hasCommitted !== facts.history.jobs.has(notices['handler']))
        yield problem(`Claim ${claimSeq} committed only its ${hasCommitted ? 'write' : 'job'}.`, job);
    }
  },

  *'retention deletes the jobs that have expired, and no others'(facts) {
    const { retentionMs = -Infinity, remainingIds, archivedIds } = facts.history;
    // If a node is killed during its first cleanup, the next cleanup comes an hour later.
    const mayBeInterrupted = facts.history.disturbances.some(
      ({ kind, fromMs }) => kind === 'kill' && Math.abs(fromMs - retentionMs) < 1_000,
    );
    // Each node cleans up when it starts.
    const lastCleanupMs = Math.max(...facts.history.disturbances.map(({ toMs }) => toMs)) + AFTERMATH_MS;
    // But the first node keeps the lease for a while, so a job that is still needed then may stay until the next cleanup.
    const longStops = facts.history.disturbances.filter(({ fromMs, toMs }) => toMs - fromMs >= RETENTION_MS);
    const firstCleanupMs = Math.min(retentionMs, ...longStops.map(({ toMs }) => toMs));
    for (const job of facts.jobs) {
      const ending = job.endings.at(-1);
      const remains = remainingIds.has(job.id);
      if (facts.wasDropped(job) && remains && facts.endOf(job).toMs < Infinity)
        yield problem('The job did not drop its history.', job);
      if (!ending || facts.wasDropped(job)) continue;
      const isExpired = ending.status !== 'failed' && ending.atMs < retentionMs - RETENTION_MS - 60_000;
      if (!remains && !isExpired) yield problem('The job was deleted too early.', job);
      const { retention } = facts.workload.settings;
      const readableMs = readableUntilMs(facts, job);
      if (!remains && readableMs > lastCleanupMs)
        yield problem('The job was deleted while its parent could read it.', job);
      if (
        remains &&
        isExpired &&
        retention === 'delete' &&
        !mayBeInterrupted &&
        Math.max(readableMs, batchEndMs(facts, job)) < firstCleanupMs - 1_000
      )
        yield problem('The job was not deleted.', job);
      if (
        facts.workload.settings.retention === 'archive' &&
        (isExpired || !remains) !== archivedIds.has(job.id)
      )
        yield problem(isExpired ? 'The job was not archived.' : 'The job was archived too early.', job);
    }
  },

  *'nothing unexpected is thrown or logged'(facts) {
    for (const surprise of facts.history.surprises) yield problem(surprise);
    for (const { line } of facts.history.logs) if (BUGS.test(line)) yield problem(line);
    for (const [{ error }, job] of facts.calls)
      if (
        error &&
        !EXPECTED_ERRORS.test(error.name) &&
        !EXPECTED_ERRORS.test(error.code ?? '') &&
        facts.isVirtual
      )
        yield problem(error.message, job);
  },
};

/** A workflow can read its children until it has ended, and again after a redrive. */
function readableUntilMs(facts: Facts, { parentId }: Job): number {
  const parent = facts.job(parentId);
  // The mark of `atMostOnce` is a record, so such a parent keeps its children as a workflow does.
  if (!parent || !(parent.definition.parts ?? parent.definition.atMostOnce)) return -Infinity;
  const hasFailed = parent.endings.at(-1)?.status === 'failed' && !facts.wasDropped(parent);
  return hasFailed ? Infinity : facts.endOf(parent).toMs;
}

/** A batch keeps its jobs until all have ended, and the redrive of one job opens the batch again. */
function batchEndMs(facts: Facts, { parentId, label }: Job): number {
  const batchOf = (text: string) => /^(.+)\.\d+$/.exec(text)?.[1];
  const batch = batchOf(label);
  if (parentId === undefined || batch === undefined) return -Infinity;
  const siblings = facts.jobs.filter((each) => each.parentId === parentId && batchOf(each.label) === batch);
  return Math.max(...siblings.map((each) => facts.endOf(each).toMs));
}

export function isInMixedChunk({ history }: Facts, { slot, label }: Call): boolean {
  const tenantOf = (each: string) => history.plans.get(each)!.tenant;
  for (let index = slot; history.calls[index]?.slot === slot; index++)
    if (tenantOf(history.calls[index]!.label) !== tenantOf(label)) return true;
  return false;
}
