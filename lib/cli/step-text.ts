/**
 * Formats the steps of a job, and what the job waits for, as text for the terminal. Used by the commands `steps`,
 * `explain` and `jobs`.
 */
import { counted, showValue } from '../errors/wording.js';
import { countsText, MAX_LISTED_WAITS, remarkOn, shownState, stepOf } from '../admin/operator/step-words.js';
import type { Timeline, TimelineEntry } from '../admin/operator/timeline.js';
import { msBetween, roundedDuration } from '../store/findings/words.js';
import type { StepWait } from '../store/jobs/job-control.js';
import { headline, jsonCell, table, textOf } from './text.js';

export function timelineLines({ steps: entries, earlierSteps }: Timeline): string[] {
  const rows = table(entries, {
    started: (entry) => entry.beganAt,
    kind: (entry) => entry.kind,
    name: (entry) => entry.step || undefined,
    state: shownState,
    duration: ({ beganAt, endedAt }) => endedAt && roundedDuration(msBetween(beganAt, endedAt)),
    detail: detailOf,
  });
  return earlierSteps > 0 ? [`(${counted(earlierSteps, 'earlier step')} not shown)`, ...rows] : rows;
}

function detailOf(entry: TimelineEntry): string | undefined {
  const { kind, state, waits = [], batch: of, child, value, error } = entry;
  const parts = [
    entry.copied && 'copied',
    remarkOn(entry),
    waits.length > 0 && `waits for ${waitsText(waits)}`,
    child && `job ${showValue(child.name)} ${child.id}`,
    of && `${of.id}${of.counts ? `: ${countsText(of.counts)}` : ''}`,
    kind !== 'changed' && headline(jsonCell(value)),
    (state !== 'succeeded' || kind === 'undo') && headline(error),
  ];
  return parts.filter(Boolean).join('; ') || undefined;
}

export function waitsText(waits: readonly StepWait[]): string {
  const more = waits.length - MAX_LISTED_WAITS;
  return [...waits.slice(0, MAX_LISTED_WAITS).map(waitText), ...(more > 0 ? [`${more} more`] : [])].join(
    ' or ',
  );
}

function waitText({ step, signal, key, until, batchId, retry }: StepWait): string {
  if (batchId !== undefined) return `batch ${batchId}`;
  if (signal !== undefined) return `signal ${showValue(signal)}${key ? ` (key ${showValue(key)})` : ''}`;
  return `${retry ? `a retry of ${stepOf(step) === step ? '' : 'the compensation of '}${showValue(stepOf(step))} at` : 'the time'} ${textOf(until)}`;
}
