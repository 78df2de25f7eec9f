import { now } from './peers/numbers.mjs';

/** What each handler of a forked worker calls. Tells the parent `{ done, ms }` since the first call, after `jobs` calls or `seconds`. */
export function meter(jobs, seconds) {
  let began;
  let done = 0;
  const tell = () => process.send({ done, ms: now() - began });
  return () => {
    if (++done === 1) {
      began = now();
      setTimeout(tell, seconds * 1000);
    }
    if (done === jobs) tell();
  };
}
