/** A mix is short and has the same seed each time, unless `npm run test:chaos` (run.mjs) has started it; only then it `say`s something. */
export function runLength(usualSeconds: number) {
  const { RATCHET_CHAOS_SECONDS, RATCHET_CHAOS_SEED, RATCHET_CHAOS_NODES } = process.env;
  const long = RATCHET_CHAOS_SECONDS !== undefined;
  return {
    long,
    seconds: Number(RATCHET_CHAOS_SECONDS ?? usualSeconds),
    seed: Number(RATCHET_CHAOS_SEED ?? 1),
    nodes: Number(RATCHET_CHAOS_NODES ?? 3),
    say: (line: string): void => {
      if (long) process.stdout.write(`${line}\n`);
    },
  };
}
