import { type Client } from 'pg';
import { realTime } from '../../../timing/clock.js';
import { inTime, within as withinOn } from '../../../timing/waits.js';
import { StoreError } from '../../store-fault.js';

/** Cuts a connection off: pg's own `end()` waits for a server that may be gone. */
export function destroySocket(client: object | undefined): void {
  const { connection } = (client ?? {}) as Partial<Client> & {
    connection?: { stream: { destroy(): void } };
  };
  connection?.stream.destroy();
}

/** The reply to what was sent on a connection. After `ms` of silence its socket is destroyed and the outcome is unknown. */
export function guarded<T>(client: object, ms: number, reply: Promise<T>): Promise<T> {
  return inTime(realTime, ms, reply, () => {
    destroySocket(client);
    return new StoreError('unknown', `STORE_FAULT: no reply within ${String(ms)} ms`, 'ETIMEDOUT');
  });
}

/** True when `work` ended in time, well or not. In real time: a socket knows no other. */
export function within(ms: number, work: Promise<unknown>): Promise<boolean> {
  return withinOn(realTime, ms, work);
}
