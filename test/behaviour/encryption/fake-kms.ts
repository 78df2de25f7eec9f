/** A KMS for the specs of encryption, and the steps that those specs share. */
import { jest } from '@jest/globals';
import type { JobScheduler } from 'nestjs-ratchet';
import { DataKey } from '../../../lib/encryption/data-key.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

export const UNAVAILABLE = { code: 'ENCRYPTION_KEY_UNAVAILABLE' };
export const TAMPERED = { code: 'DECRYPTION_FAILED' };

/** One process's view of a KMS. A wrapping is the data key in reverse, so all instances understand each other. */
export class FakeKms {
  isDown = false;
  /** The wrappings that `unwrap` refuses although the KMS is up. */
  readonly refused = new Set<string>();
  readonly wrappings: string[] = [];

  static down(): FakeKms {
    return Object.assign(new FakeKms(), { isDown: true });
  }

  wrap(dataKey: Buffer): string {
    if (this.isDown) throw new Error('The KMS is down.');
    const wrapping = Buffer.from(dataKey).reverse().toString('hex');
    this.wrappings.push(wrapping);
    return wrapping;
  }

  unwrap(wrapping: string): Buffer {
    if (this.isDown || this.refused.has(wrapping)) throw new Error('The KMS is down.');
    return Buffer.from(wrapping, 'hex').reverse();
  }

  restore(): void {
    this.isDown = false;
    this.refused.clear();
  }
}

/** Makes the authentication of each value that contains the word fail, as a change in any store would. */
export function tamperWith(word: string): { restore(): void } {
  const { decrypt } = DataKey.prototype as { decrypt: DataKey['decrypt'] };
  const spy = jest.spyOn(DataKey.prototype, 'decrypt').mockImplementation(function (this: DataKey, ...given) {
    const text = decrypt.apply(this, given);
    return text?.includes(word) ? undefined : text;
  });
  return { restore: () => spy.mockRestore() };
}

export async function untilStatus(scheduler: JobScheduler, id: string, status: string): Promise<void> {
  await until(async () => (await scheduler.get(id))?.status === status, 10_000);
}

/** Waits until an execution of the job has ended because of a missing key. */
export async function untilDelayed(scheduler: JobScheduler, id: string): Promise<void> {
  await until(async () => {
    const [job, executions] = [await scheduler.get(id), await scheduler.executions(id)];
    const last = executions.at(-1);
    return job?.status !== 'running' && last?.outcome === 'snoozed' && last.error !== undefined;
  }, 10_000);
}

/** Skips the delays of these jobs until all of them have ended. */
export async function hurry(scheduler: JobScheduler, ids: readonly string[]): Promise<void> {
  await until(async () => {
    const { jobs } = await scheduler.find({ id: [...ids] });
    const soon = nowMs() + 1_000;
    for (const { id, status, scheduledAt } of jobs)
      if (status === 'pending' && scheduledAt.getTime() > soon) await scheduler.reschedule(id, { delay: 0 });
    return jobs.every(({ endedAt }) => endedAt !== undefined);
  }, 15_000);
}
