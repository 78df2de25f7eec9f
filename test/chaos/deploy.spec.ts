import { describe, expect, it } from '@jest/globals';
import { begun, ChaosFixture, said, until } from './chaos-fixture.js';
import { type WorkerProcess } from './worker-process.js';

const chaos = new ChaosFixture('deploy');
const GIVEN_BACK = { status: 'pending', crashes: 0, failures: 0 };

function start(options: object): WorkerProcess {
  return chaos.start({ drainTimeout: 500, ...options }, 'pod', { script: './deploy-worker.mjs' });
}

async function atWork(options: object): Promise<{ worker: WorkerProcess; id: string }> {
  const worker = start(options);
  const { id } = await chaos.scheduler.enqueueNamed('long', {});
  await Promise.all([worker.ready(), worker.until(begun(id))]);
  return { worker, id };
}

describe('an HTTP app during a deploy', () => {
  it('drains although an open stream keeps Nest from closing, and can still enqueue afterwards', async () => {
    const { worker, id } = await atWork({ main: 'hooks' });
    worker.kill('SIGTERM');
    const { job } = await worker.until(said('child'));
    await until(async () => worker.log.find((line) => line.includes('forceCloseConnections')));
    await worker.end();
    expect(await chaos.scheduler.get(id)).toMatchObject(GIVEN_BACK);
    expect(await chaos.scheduler.get(job!)).toMatchObject({ status: 'pending' });
    expect(await chaos.database.query('select from ratchet.node')).toEqual([]);
  });

  it.each([
    ['SIGTERM', 'nothing'],
    ['SIGINT', 'nothing'],
    ['SIGTERM', 'beginDrain'],
    ['SIGTERM', 'signal-exit 3'],
    ['SIGTERM', 'signal-exit 4'],
  ] as const)(
    'without shutdown hooks, drains on %s and then exits with that signal (main.ts: %s)',
    async (signal, main) => {
      const { worker, id } = await atWork({ main });
      worker.kill(signal);
      expect(await worker.exited).toEqual({ code: null, signal });
      expect(await chaos.scheduler.get(id)).toMatchObject(GIVEN_BACK);
      expect(await chaos.database.query('select from ratchet.node')).toEqual([]);
    },
  );

  it('does not drain on a signal that the app handles itself', async () => {
    const { worker } = await atWork({ main: 'own listener' });
    worker.kill('SIGTERM');
    expect(await worker.until(said('ended'))).toMatchObject({ state: 'running' });
  });

  it('with shutdownSignals: false, counts SIGTERM as a crash, and the next process logs the usual cause', async () => {
    const { worker, id } = await atWork({ shutdownSignals: false });
    worker.kill('SIGTERM');
    await worker.exited;
    const next = start({});
    await next.until(begun(id));
    expect(await chaos.scheduler.get(id)).toMatchObject({ crashes: 1 });
    expect(next.log.join('\n')).toMatch(/stopped without a drain.*enableShutdownHooks/);
  });
});
