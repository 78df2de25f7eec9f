import { randomBytes } from 'node:crypto';

/** Milliseconds on a clock that all processes of the machine share. */
export const now = () => Number(process.hrtime.bigint()) / 1e6;

export const sum = (values) => values.reduce((a, b) => a + b, 0);

/** Returns how much each counter has grown between two readings, divided by `jobs`. */
export const growthPerJob = (before, after, jobs) =>
  Object.fromEntries(Object.keys(after).map((name) => [name, (after[name] - before[name]) / jobs]));

export function quantile(values, share) {
  const sorted = values.toSorted((a, b) => a - b);
  const place = (sorted.length - 1) * share;
  const below = sorted[Math.floor(place)];
  return below + (sorted[Math.ceil(place)] - below) * (place % 1);
}

export const median = (values) => quantile(values, 0.5);

/** Returns a generator of numbers from 0 to below 1 (mulberry32). The same seed gives the same numbers. */
export function seededRandom(seed) {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}

/** Random text, because a database would compress a repeated letter to almost nothing. */
export const textOf = (length) => randomBytes(length).toString('base64').slice(0, length);
