/**
 * Adds another build of Ratchet to a scenario, for `--baseline`. Each entry that a goal judges gets a twin that runs the
 * other build directly beside it, on a database of its own. start.mjs installs that build.
 */
export const BASELINE_PACKAGE = 'ratchet-baseline';

const PREFIX = 'baseline:';

/** The bounds leave room for noise. Even the number of statements varies, because timing sets the size of each batch. */
const NO_LOSS = [
  { figure: 'statements', atMost: 1.1 },
  { figure: 'rate', atLeast: 0.8 },
  { figure: 'p50', atMost: 1.25 },
  { figure: 'cpu', atMost: 1.25 },
  { figure: 'importMs', atMost: 1.25 },
];

export const baselineOf = (name) => `${PREFIX}${name}`;

/** Splits the name of an entry, which has the form `[baseline:]system[/variant]`. */
export function parseEntry(name) {
  const [system, variant] = name.replace(PREFIX, '').split('/');
  return { system, variant, build: name.startsWith(PREFIX) ? BASELINE_PACKAGE : 'nestjs-ratchet' };
}

export function withBaseline(scenario) {
  const { subject = 'ratchet', entries, goals } = scenario;
  const subjects = new Set([subject, ...goals.flatMap((goal) => goal.subject ?? [])]);
  const noLoss = [...subjects].flatMap((name) =>
    NO_LOSS.map((goal) => ({ ...goal, subject: name, of: [baselineOf(name)], isOptional: true })),
  );
  return {
    ...scenario,
    entries: entries.flatMap((name) => (subjects.has(name) ? [name, baselineOf(name)] : name)),
    goals: [...goals, ...noLoss],
  };
}
