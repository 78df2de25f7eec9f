import { setImmediate } from 'node:timers';
import { realTime } from '../timing/clock.js';
import { within } from '../timing/waits.js';

/** Enough for handlers that only wait for promises. */
const TURNS = 3;
/** Enough for handlers that wait for a database or a file. */
const SOON_MS = 250;

/** Lets running handlers get on. */
export async function eventLoopTurns(): Promise<void> {
  for (let turn = 0; turn < TURNS; turn += 1) await new Promise(setImmediate);
}

/** Waits for what ought to end now, but not for ever: a handler may ignore its signal. */
export async function endedSoon(ending: Promise<void>): Promise<void> {
  await within(realTime, SOON_MS, ending);
}
