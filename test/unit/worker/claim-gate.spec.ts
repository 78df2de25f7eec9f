import { jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { CONTEXT_OPTION, TENANT_OPTION } from '../../../lib/jobs/rules/features.js';
import type { JobDefinition } from '../../../lib/jobs/definition/job-definition.js';
import { EXTRAS_KEY } from '../../../lib/jobs/values/job-extras.js';
import { FEATURE_LIMIT } from '../../../lib/jobs/rules/job-rules.js';
import type { JobPermits, Permit } from '../../../lib/jobs/rules/permits.js';
import type { ClaimedJob } from '../../../lib/store/queue/exchange.js';
import { ClaimGate, type ClaimGateParts } from '../../../lib/worker/execution/claim-gate.js';
import { FakeClock } from '../../support/fake-clock.js';
import { claimed, Work } from './executor-fixture.js';
import { PayloadDecoder } from '../../../lib/store/jobs/payload-decoder.js';

const noKey = new Error('The payload has no key.');
const Limited = defineJob<{ n: number }>('work', {
  concurrency: {
    limit: 1,
    key: ({ n }) => {
      if (n < 0) throw noKey;
      return `k${n}`;
    },
  },
}) as JobDefinition;

const permit = (key: string, limit = 'work'): Permit => ({ limit, key, rateKey: key });
const reservation = (feature: string): Permit => permit(feature, FEATURE_LIMIT);
const own = permit('k1');
const withContext = { metadata: { [EXTRAS_KEY]: { context: { user: 'ada' } } } };
const withTenant = { metadata: { [EXTRAS_KEY]: { tenant: 'acme', context: { org: 'acme' } } } };
const hooks = { capture: () => undefined, run: () => Promise.resolve() };

interface Facts {
  readonly job?: Partial<ClaimedJob>;
  readonly definition?: JobDefinition;
  readonly detour?: JobPermits;
  readonly context?: ClaimGateParts['settings']['context'];
}

function check({ job, definition = Work, detour, context }: Facts) {
  const parts = {
    clock: new FakeClock(),
    events: new EngineEvents(),
    logger: { warn: () => {} },
    payloads: new PayloadDecoder({ pinPayloads: (jobs) => Promise.resolve(jobs) }),
    messages: { newWork: () => {} },
    settings: { context, limits: { errorBytes: 1_000 } },
  };
  return new ClaimGate(parts as unknown as ClaimGateParts).check(claimed(job), definition, detour);
}

describe('the gate for a claimed job', () => {
  beforeEach(() => void jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => undefined));
  afterEach(() => void jest.restoreAllMocks());

  it.each<[string, Facts]>([
    ['a plain job', {}],
    ["a job with the app's own metadata", { job: { metadata: { trace: 1 } } }],
    ['a job with its permits', { definition: Limited, job: { permits: [own] } }],
    ['a job with permits that its definition does not need', { job: { permits: [own] } }],
    ['a job without permits that cannot be decrypted', { definition: Limited, job: { unreadable: noKey } }],
    ['a job with a context on a node with that option', { job: withContext, context: hooks }],
    [
      'a job with a tenant on a node with that option',
      { job: withTenant, context: { ...hooks, tenant: 'org' } },
    ],
  ])('runs %s without waiting', (_, facts) => {
    expect(check(facts)).toBeUndefined();
  });

  it.each<[string, Facts, Permit[]]>([
    ['a job without permits, with its permits', { definition: Limited }, [own]],
    [
      'a job with an orderKey, with the computed key',
      { definition: Limited, job: { permits: [{ ...permit('stated'), rateKey: claimed().id }] } },
      [own],
    ],
    [
      'a reserved job without permits, and keeps it reserved',
      { definition: Limited, job: { permits: [reservation('undo')] } },
      [own, reservation('undo')],
    ],
    [
      'a job that would overtake its twin queue, into that queue',
      { definition: Limited, job: { permits: [own] }, detour: { turns: [permit('twin')], order: 'kept' } },
      [permit('twin')],
    ],
    [
      'a job with a context, to the nodes with that option',
      { job: withContext },
      [reservation(CONTEXT_OPTION)],
    ],
    [
      'a job with a context and its permits, and keeps those permits',
      { definition: Limited, job: { ...withContext, permits: [own] } },
      [own, reservation(CONTEXT_OPTION)],
    ],
    [
      'a job with a context and no permits, with its permits first',
      { definition: Limited, job: withContext },
      [own],
    ],
    [
      'a job with a tenant, to the nodes with that option',
      { job: withTenant, context: hooks },
      [reservation(TENANT_OPTION)],
    ],
    [
      'a job with a tenant and no permits, to those nodes without calling its key function',
      { definition: Limited, job: { ...withTenant, payload: { n: -1 } } },
      [reservation(TENANT_OPTION)],
    ],
  ])('releases %s', async (_, facts, turns) => {
    expect((await check(facts))?.settlement).toMatchObject({
      outcome: 'released',
      limits: { turns, name: 'work', version: 1, lane: 'default', priority: 2 },
    });
  });

  it.each<[string, Facts]>([
    [
      'the store has ignored the reservation',
      { job: { ...withContext, permits: [reservation(CONTEXT_OPTION)] } },
    ],
    ["the node does not know the order of the job's limit", { job: { ...withContext, permits: [own] } }],
  ])('snoozes a job for other nodes if %s', async (_, facts) => {
    expect((await check(facts))?.settlement).toMatchObject({
      outcome: 'snoozed',
      delayMs: 5_000,
      outage: true,
    });
  });

  it('fails a job without permits if its key function throws', async () => {
    expect((await check({ definition: Limited, job: { payload: { n: -1 } } }))?.settlement).toMatchObject({
      outcome: 'failed',
      error: expect.stringContaining(noKey.message),
    });
  });
});
