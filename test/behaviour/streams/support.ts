import type { JobScheduler, StreamEvent, StreamOptions } from 'nestjs-ratchet';
import { until } from '../../support/until.js';

/** Returns the values that a reader holds after these events. */
export function valuesAfter(events: readonly StreamEvent[]): unknown[] {
  let held: { attempt: number; value: unknown }[] = [];
  for (const { data } of events) {
    if (data.type === 'value') held.push(data);
    if (data.type === 'drop') held = held.filter(({ attempt }) => !data.attempts.includes(attempt));
  }
  return held.map(({ value }) => value);
}

/** Shows each event as its value, or as `<drop>` or `<succeeded>`. */
export function shown(events: readonly StreamEvent[]): unknown[] {
  return events.map(({ data }) =>
    data.type === 'value' ? data.value : `<${data.type === 'end' ? data.status : 'drop'}>`,
  );
}

export async function readAll(
  scheduler: Pick<JobScheduler, 'stream'>,
  { id }: { id: string },
  options?: StreamOptions,
): Promise<StreamEvent[]> {
  const events: StreamEvent[] = [];
  for await (const event of scheduler.stream(id, options)) events.push(event);
  return events;
}

/** Reads a stream in the background. */
export function follow(scheduler: JobScheduler, { id }: { id: string }, options?: StreamOptions) {
  const events: StreamEvent[] = [];
  const all = scheduler
    .stream(id, options)
    .forEach((event) => void events.push(event))
    .then(() => events);
  all.catch(() => undefined);
  return { events, all, sees: (value: unknown) => until(() => shown(events).includes(value)) };
}
