/** Keeps the spec files of the suite that `RATCHET_SUITE` names. Jest loads a filter with `require`, so this file is CommonJS. */
module.exports = async (paths) => {
  const { suitesOf } = await import('./suites.mjs');
  const suite = process.env.RATCHET_SUITE;
  return { filtered: suite ? paths.filter((path) => suitesOf(path).includes(suite)) : paths };
};
