/**
 * Explains why jobs wait for newer nodes during a deploy (jobs/features.ts). Called by reasons.ts and node-findings.ts.
 */
import { CONTEXT_OPTION, ENCRYPTION_FEATURE, TENANT_OPTION } from '../../jobs/features.js';
import { listed, nodesNamed, quoted } from '../../store/findings/words.js';
import type { NodesFacts, Work } from '../../store/operations/reason-store.js';
import type { Because, FindingDraft } from './explanation.js';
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
  if (features.includes(TENANT_OPTION))
    return {
      sentence: `No live node can run job ${job}, because the job has a tenant, and the module option \`context.tenant\` is not set on ${nodes}.`,
      fix: 'Set the option `context.tenant` in every worker.',
    };
  if (features.includes(CONTEXT_OPTION))
    return {
      sentence:
        `No live node can run job ${job}, because the job was enqueued with a context, ` +
        `and the module option \`context\` is not set on ${nodes}.`,
      fix:
        'Set the option `context` in every worker. To run such jobs without their context, ' +
        'use `{ capture: () => undefined, run: (saved, ctx, next) => next() }`.',
    };
  return {
    sentence:
      `No live node can run job ${job}, because the job uses ${featuresNamed(features)}. ` +
      `That is not supported by the release of nestjs-ratchet on ${nodes}.`,
    fix: 'Deploy a worker with this release of nestjs-ratchet, or a later one.',
  };
}

/** Reports the nodes that keep the features in use from becoming active. */
export function* featureFindings({ cluster, wantedFeatures = [] }: NodesFacts): Iterable<FindingDraft> {
  // No job is reserved for encryption, which has its own finding.
  const work = { features: wantedFeatures.filter((name) => name !== ENCRYPTION_FEATURE) };
  const lacking = cluster.nodes.filter((node) => lackedFeatures(node, work).length > 0);
  if (lacking.length === 0) return;
  const features = [...new Set(lacking.flatMap((node) => lackedFeatures(node, work)))];
  const nodes = idsOf(lacking);
  yield {
    code: 'feature_waiting',
    severity: 'warning',
    sentence:
      `The app uses ${featuresNamed(features)}, which the release of nestjs-ratchet on ${nodesNamed(nodes)} does not support. ` +
      'The affected jobs run only on newer nodes.',
    fix:
      'Finish the deploy, so that the older nodes stop.' +
      (lacking.some(({ silent }) => silent) ? ' Any live node removes the nodes that have died.' : ''),
    data: { features, nodes },
  };
}

const featuresNamed = (names: readonly string[]): string =>
  `the ${names.length === 1 ? 'feature' : 'features'} ${listed(names)}`;
