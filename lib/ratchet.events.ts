import { counted } from './errors/counted.js';
import { describeError } from './errors/describe-error.js';
import { loggerOf } from './logging/line-logger.js';
import { Throttle } from './logging/throttle.js';
import { type EngineEvents } from './observability/engine-events.js';
import { type RatchetEventName } from './observability/ratchet-event-map.js';
import { RatchetEvents } from './observability/ratchet-events.js';
import { type Clock, realTime } from './timing/clock.js';

/** Between two lines about one event: a listener that fails for every job must not bury the log. */
const LINE_EVERY_MS = 1_000;

/** The events of the application, whose listeners' errors are logged. */
export function ratchetEvents(engine: EngineEvents, clock: Clock = realTime): RatchetEvents {
  const logger = loggerOf('RatchetEvents');
  const lines = new Map<RatchetEventName, Throttle>();
  return new RatchetEvents(engine, (event, error) => {
    const throttle = lines.get(event) ?? new Throttle({ clock, gapMs: LINE_EVERY_MS });
    lines.set(event, throttle);
    if (!throttle.allows()) return;
    const heldBack = throttle.takeHeldBack();
    const { message, stack } = describeError(error);
    const left = heldBack > 0 ? ` (and ${counted(heldBack, 'time')} since the line before)` : '';
    logger.error(`a listener of '${event}' failed, which changes nothing else${left}: ${message}`, stack);
  });
}
