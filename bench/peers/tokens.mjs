/** The writers and readers of scenarios/streams.mjs, which are the same for every system. node.mjs calls this file. */
import { setTimeout as sleep } from 'node:timers/promises';
import { median, now, quantile } from './numbers.mjs';

const WORD = ' token';

/**
 * Every job emits a greeting, which shows that its readers are connected. After `go`, the first `speakers` jobs emit their
 * tokens. No job ends before `finish`, so the starts and ends of the jobs are not measured.
 */
export function makeWriters({ speakers, tokens, perSecond }) {
  const [started, finished] = [Promise.withResolvers(), Promise.withResolvers()];
  return {
    go() {
      started.resolve(now());
      return started.promise;
    },
    finish: () => finished.resolve(),
    async write(job, emit) {
      await emit({ no: 0 });
      const start = await started.promise;
      for (let no = 1; job < speakers && no <= tokens; no++) {
        // The jobs take turns within each interval, because real models do not answer in step.
        const waitMs = start + ((no - 1 + job / speakers) * 1000) / perSecond - now();
        if (waitMs > 0) await sleep(Math.ceil(waitMs));
        await emit({ no, at: now(), text: WORD });
      }
      await finished.promise;
    },
  };
}

/** Starts one reader for each of `ids`, and resolves when all are connected. A token that is lost or out of order ends the process. */
export async function startReaders(read, { ids, speakingIds, tokens }) {
  const delays = [];
  const readers = ids.map((id) => {
    const [greeted, complete] = [Promise.withResolvers(), Promise.withResolvers()];
    const last = speakingIds.includes(id) ? tokens : 0;
    let next = 0;
    const ended = read(id, ({ no, at }) => {
      if (no !== next++) throw new Error(`Job ${id}: expected token ${next - 1}, but got token ${no}.`);
      if (no === 0) greeted.resolve();
      else delays.push(now() - at);
      if (no === last) complete.resolve();
    }).then(() => {
      if (next <= last) throw new Error(`Job ${id}: the stream ended before token ${next}.`);
    });
    return { greeted: greeted.promise, complete: complete.promise, ended };
  });
  const all = (stage) => Promise.all(readers.map((reader) => reader[stage]));
  await all('greeted');
  return {
    untilComplete: () => all('complete').then(now),
    delays: () => all('ended').then(() => ({ p50: median(delays), p99: quantile(delays, 0.99) })),
  };
}
