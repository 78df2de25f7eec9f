/**
 * Judges what jobs did after a redrive. They were judged when they failed; here is checked what the redrive kept of that life, and the
 * rest of it is taken away, so that steps-checker.ts can judge them once more, as jobs that had never failed.
 */
import { type Finding } from './history-checker.js';
import { grouped, type Job, judgeSteps, type Note, type Outside } from './steps-checker.js';
import { partsOf, withoutFailure } from './steps-programs.js';

export const REDRIVE_RULES = {
  kept: 'a redrive keeps what came before the first undone step, and nothing from there on',
  keys: 'a redrive changes the idempotency keys if something was undone, and else not',
} as const;

/** @param failed - the jobs that were redriven, as they were before; `earlier`: all that were there then. */
export function judgeRedrives(
  failed: readonly Job[],
  earlier: ReadonlySet<string>,
  jobs: readonly Job[],
  outside: Outside,
): Finding[] {
  const now = new Map(jobs.map((job) => [job.id, job]));
  const notesOf = grouped(outside.notes, ({ job }) => job);
  const childrenOf = grouped(jobs, ({ program }) => program.label.split('/').slice(0, -2).join());
  return failed.flatMap((old) => {
    const job = now.get(old.id)!;
    const findings: Finding[] = [];
    const must = (rule: string, holds: boolean, step: string): void => {
      if (!holds) findings.push({ rule, detail: { step, ...job, before: old.records } });
    };
    const notes = notesOf(job.id);
    const isOld = ({ seq }: Note): boolean => seq <= old.claimSeq;
    const isKept = (name: string): boolean =>
      typeof old.records[name]?.ended === 'number' && old.records[name].ended === job.records[name]?.ended;

    const parts = partsOf(job.program.parts);
    const undone = parts.filter(([{ name }]) => old.records[`@undo ${name}`]);
    for (const [{ name }, before] of parts) {
      // A part in a branch beside an undone step may have begun before that or after.
      if (undone.some(([step]) => step.name === name || before.includes(step.name)))
        must(REDRIVE_RULES.kept, !isKept(name), name);
      else if (old.records[name]?.state === 'succeeded' && undone.every(([, its]) => its.includes(name)))
        must(REDRIVE_RULES.kept, isKept(name), name);
      const calls = notes.filter(({ what, step }) => what === 'called' && step === name);
      const [first, second] = [calls.find(isOld), calls.find((call) => !isOld(call))];
      if (first && second) must(REDRIVE_RULES.keys, (first.key !== second.key) === undone.length > 0, name);
    }

    const oldNonces = new Set(old.effects.map(({ nonce }) => nonce));
    const spent = Object.entries(old.records).map(([name, was]) => !isKept(name) && was?.value?.value?.id);
    const { label } = job.program;
    const children = childrenOf(label).filter(
      ({ id, program }) => !earlier.has(id) || isKept(program.label.split('/')[1]!),
    );
    const anew = {
      ...job,
      program: withoutFailure(job.program),
      effects: job.effects.filter(({ step, nonce }) => isKept(step) || !oldNonces.has(nonce)),
    };
    const own = [...outside.signals].filter(
      ([id, { key }]) => key.startsWith(`${label} `) && !spent.includes(id),
    );
    return findings.concat(
      judgeSteps([anew, ...children], {
        notes: [
          ...notes.filter((note) => !isOld(note) || isKept(note.step)),
          ...children.flatMap(({ id }) => notesOf(id)),
        ],
        signals: new Map(own),
        canceled: new Set(),
      }),
    );
  });
}
