/**
 * Checks that the module option `context.tenant` keeps tenants apart. `data.ts` checks the context that a job runs in, and
 * `waits.ts` notices the signals that the operator sends as another tenant.
 */
import { isInMixedChunk } from './data.js';
import { problem, type Rules } from './facts.js';

export const TENANT_RULES: Rules = {
  *'a job knows its tenant, and its chunk has no other tenant'(facts) {
    if (!facts.workload.settings.tenancy) return;
    for (const [call, job] of facts.calls) {
      if (call.ownTenant !== job.plan.tenant) yield problem(`ctx.tenant was ${call.ownTenant}.`, job);
      if (isInMixedChunk(facts, call)) yield problem('The chunk has several tenants.', job);
    }
  },

  *"a call never returns, replaces or merges with another tenant's job"(facts) {
    if (!facts.workload.settings.tenancy) return;
    for (const { action, jobId } of facts.requests('enqueue')) {
      const replaced = facts.jobs.find(({ endings }) => endings.at(-1)?.error === `superseded by ${jobId}`);
      for (const job of [facts.job(jobId), replaced])
        if (job && job.plan.tenant !== action.job.tenant)
          yield problem(`The call ${action.job.label} of ${action.job.tenant} affected the job.`, job);
    }
  },

  *'a call has a tenant conflict only if another tenant uses its global key'(facts) {
    const actions = facts.requests('enqueue').map(({ action }) => action);
    for (const { action, errorCode } of facts.requests('enqueue')) {
      if (errorCode !== 'TENANT_CONFLICT') continue;
      const hasRival = actions.some(
        ({ job, idempotencyKey = '', businessKey = { key: '' } }) =>
          job.tenant !== action.job.tenant &&
          (idempotencyKey === action.idempotencyKey || businessKey.key === action.businessKey?.key),
      );
      if (!hasRival) yield problem(`Job ${action.job.label} was refused for a key of its own tenant.`);
    }
  },

  *'a job that removes its tenant keeps itself and its parents, and does not wait for them'(facts) {
    for (const job of facts.jobs.filter(({ definition }) => definition.removesTenant))
      for (const kept of [job, facts.job(job.parentId) ?? job]) {
        // A parent that has crashed too often cancels its child, whatever the child does.
        const executions = facts.job(kept.parentId)?.endings.at(-1)?.executions ?? [];
        const crashes = executions.filter(({ outcome }) => outcome === 'crashed').length;
        if (crashes > facts.workload.settings.maxCrashRedeliveries) continue;
        const isCanceled = kept.calls.some(({ abort }) => abort?.cause === 'canceled');
        if (isCanceled || (kept.endings.at(-1)?.status ?? 'canceled') === 'canceled')
          yield problem('The job was canceled or deleted.', kept);
      }
    for (const { jobId, leftIds, spared } of facts.history.removals) {
      const job = facts.job(jobId)!;
      // A redriven parent can have an earlier child, which is spared too.
      const earlier = facts.jobs.filter(
        ({ id, parentId }) => parentId && parentId === job.parentId && id < jobId,
      );
      if (leftIds.some((id) => facts.job(id)) || spared !== (job.parentId ? 2 + earlier.length : 1))
        yield problem(`The removal has spared ${spared ?? 0} jobs, and left [${leftIds.join(', ')}].`, job);
    }
  },

  *"a job that removes its tenant deletes the tenant's other jobs"(facts) {
    for (const { jobId, left, leftoverId } of facts.history.removals)
      if (left === 0 && facts.history.leftoverIds.has(leftoverId))
        yield problem(
          `The removal has reported no job as left, but ${leftoverId} remains.`,
          facts.job(jobId)!,
        );
  },

  *'a tenant sees and changes its own schedules, and no others'({ history }) {
    for (const { scheduleId, tenant, method, hasReached } of history.scheduleProbes)
      if (hasReached !== (history.plans.get(scheduleId)!.tenant === tenant))
        yield problem(
          `${method} of ${tenant} ${hasReached ? 'reached' : 'missed'} the schedule ${scheduleId}.`,
        );
  },

  *'a tenant sees and changes its own jobs, and no others'(facts) {
    for (const { jobId, tenant, method, hasReached } of facts.history.probes) {
      const job = facts.history.jobs.get(jobId)!;
      if (hasReached !== (facts.history.plans.get(job.label)!.tenant === tenant))
        yield problem(
          `${method} of ${tenant} ${hasReached ? 'reached' : 'missed'} ${job.name} ${job.label}.`,
        );
    }
  },
};
