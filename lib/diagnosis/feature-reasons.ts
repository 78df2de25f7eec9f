/**
 * Explains why a reserved job waits for a node with certain module options (jobs/rules/features.ts). Called by reasons.ts.
 */
import { RATE_COST } from '../jobs/rules/costs.js';
import { AT_MOST_ONCE, CONTEXT_OPTION, TENANT_OPTION } from '../jobs/rules/features.js';
import { nodesNamed, quoted } from '../store/findings/words.js';
import type { Work } from '../store/operations/reason-store.js';
import type { Because } from './explanation.js';
import { type Candidates, idsOf, lackedFeatures, versionOn } from './nodes.js';

/** Matches a reserved job if all live nodes with the right handler lack one of the job's features. */
export function lacksFeatures({
  job,
  withHandler,
  withVersion,
}: Candidates & { readonly job: Work }): (Because<'version_too_new'> & { fix: string }) | undefined {
  if (withVersion.length > 0) return undefined;
  const { name, version } = job;
  const lacking = withHandler.filter(
    (node) => versionOn(node, name) >= version && lackedFeatures(node, job).length > 0,
  );
  if (lacking.length === 0) return undefined;
  const features = [...new Set(lacking.flatMap((node) => lackedFeatures(node, job)))];
  const newestVersion = Math.max(...withHandler.map((node) => versionOn(node, name)));
  return {
    reason: 'version_too_new',
    ...wordsFor(quoted(name), features, nodesNamed(idsOf(lacking))),
    name,
    version,
    newestVersion: Number.isFinite(newestVersion) ? newestVersion : version,
    lacksFeatures: features,
  };
}

function wordsFor(
  job: string,
  features: readonly string[],
  nodes: string,
): { sentence: string; fix: string } {
  if (features.includes(AT_MOST_ONCE))
    return {
      sentence: `No live node can run job ${job}, because the job has \`atMostOnce\`, and nestjs-ratchet is too old for that option on ${nodes}.`,
      fix: 'Upgrade nestjs-ratchet in the workers.',
    };
  if (features.includes(RATE_COST))
    return {
      sentence: `No live node can run job ${job}, because the job has a rate with a \`cost\`, and nestjs-ratchet is too old for that option on ${nodes}.`,
      fix: 'Upgrade nestjs-ratchet in the workers.',
    };
  if (features.includes(TENANT_OPTION))
    return {
      sentence: `No live node can run job ${job}, because the job has a tenant, and the module option \`context.tenant\` is not set on ${nodes}.`,
      fix: 'Set the option `context.tenant` in every worker.',
    };
  if (!features.includes(CONTEXT_OPTION))
    return {
      sentence: `No live node can run job ${job}, because nestjs-ratchet is too old for \`onConflict: 'interrupt'\` on ${nodes}.`,
      fix: 'Upgrade nestjs-ratchet in the workers.',
    };
  return {
    sentence:
      `No live node can run job ${job}, because the job was enqueued with a context, ` +
      `and the module option \`context\` is not set on ${nodes}.`,
    fix:
      'Set the option `context` in every worker. To run such jobs without their context, ' +
      'use `{ capture: () => undefined, run: (saved, ctx, next) => next() }`.',
  };
}
