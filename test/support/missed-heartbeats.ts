import { expect } from '@jest/globals';
import { cli } from './terminal.js';
import { until } from './until.js';

/**
 * Checks what the commands say while the last heartbeat of the node `web-1` gets older. The node must be running the
 * job, with a grace period of one hour.
 */
export async function expectMissedHeartbeats(
  url: string,
  jobId: string,
  setHeartbeat: (at: Date) => Promise<unknown>,
): Promise<void> {
  const outAt = async (minutes: number, line: string): Promise<string> => {
    await setHeartbeat(new Date(Date.now() - minutes * 60_000));
    const ran = await cli(url, line);
    expect(ran).toMatchObject({ code: 0 });
    return ran.out;
  };
  // A node sends an extra heartbeat when its stats change, so a command may have to be repeated.
  const prints = (minutes: number, line: string, pattern: RegExp) =>
    until(async () => pattern.test(await outAt(minutes, line)));

  for (const line of ['diagnose', 'status', `explain ${jobId}`]) {
    await prints(45, line, /"web-1" has missed heartbeats.* dead in 15 minutes.* rescues its jobs/);
    expect(await outAt(39, line)).not.toMatch(/missed|node_silent/);
  }
  await prints(39, `explain ${jobId}`, /last heartbeat was 39 minutes ago/);
  await prints(45, 'diagnose', /WARNING node_silent/);
  expect(JSON.parse(await outAt(45, `explain ${jobId} --json`))).toMatchObject({ reason: 'running' });
  expect(JSON.parse(await outAt(45, 'status --json'))).toMatchObject({ nodes: [{ status: 'alive' }] });
  await setHeartbeat(new Date());
}
