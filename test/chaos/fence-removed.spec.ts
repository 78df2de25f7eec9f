import { expect, it } from '@jest/globals';
import { begun, ChaosFixture, NO_FENCE } from './chaos-fixture.js';
import { pollOption } from '../support/poll.js';

/**
 * The negative control of the fence. It runs the SIGSTOP scenario of one-node.spec.ts with a library that checks
 * neither `claim_seq` nor the bucket when it records an outcome. The frozen process then finishes a job that its
 * successor is still running. If this spec fails, that scenario no longer proves anything.
 */
const chaos = new ChaosFixture('fence-removed', [
  NO_FENCE,
  // The process may learn of its successor before its handler ends, and would then not try to record an outcome.
  { file: 'worker/buckets/bucket.ts', from: /\blose\(\)(: void)? \{/g, to: '$& return;' },
]);

it('without the fence, a superseded process records its outcome for a job that its successor is running', async () => {
  const { id } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const frozen = chaos.start({ poll: pollOption('1h'), heartbeat: { interval: '10m', grace: '1h' } });
  await frozen.until(begun(id));
  frozen.kill('SIGSTOP');
  const heir = chaos.start();
  await heir.until(begun(id));
  frozen.kill('SIGCONT');
  await chaos.go(id, frozen.pid);
  await chaos.ended([id]);
  expect(await chaos.scheduler.get(id)).toMatchObject({ status: 'succeeded', result: { pid: frozen.pid } });
}, 60_000);
