import { type INestApplicationContext } from '@nestjs/common';
import { JobScheduler, RecurringScheduler } from 'nestjs-ratchet';
import { TICK } from './tick.jobs.js';

/** One occurrence, as it is recorded in the database. */
export interface TickRow {
  readonly scheduledFor: Date;
  readonly outcome: string;
  /** The node of each execution. There are several entries if a process was killed while it ran the job. */
  readonly nodes: readonly string[];
}

/** Returns the occurrences, oldest first. */
export async function readTicks(app: INestApplicationContext): Promise<TickRow[]> {
  const [recurring, scheduler] = [app.get(RecurringScheduler), app.get(JobScheduler)];
  const rows: TickRow[] = [];
  for (const { scheduledFor, outcome, jobId, jobStatus } of await recurring.occurrences(TICK, {
    limit: 1_000,
  })) {
    const executions = jobId === undefined ? [] : await scheduler.executions(jobId);
    rows.unshift({
      scheduledFor,
      outcome: jobStatus ?? outcome,
      nodes: executions.map(({ node = '?', outcome }) =>
        outcome === 'succeeded' ? node : `${node} (${outcome})`,
      ),
    });
  }
  return rows;
}

/**
 * Waits until the jobs of all existing occurrences have ended. A job whose process was killed runs on another node a
 * few seconds later.
 */
export async function allEnded(app: INestApplicationContext): Promise<void> {
  const [recurring, scheduler] = [app.get(RecurringScheduler), app.get(JobScheduler)];
  for (const { jobId } of await recurring.occurrences(TICK, { limit: 1_000 })) {
    if (jobId !== undefined) await scheduler.handle(jobId).result({ timeout: '30s' });
  }
}

/** Prints the occurrences. Returns true if each second has exactly one successful job. */
export function printTicks(rows: readonly TickRow[]): boolean {
  console.log('occurrence     node');
  for (const { scheduledFor, outcome, nodes } of rows) {
    const note = outcome === 'succeeded' ? '' : `  ${outcome}`;
    console.log(`${scheduledFor.toISOString().slice(11, 19)}       ${nodes.join(', then ')}${note}`);
  }
  const first = rows[0]?.scheduledFor.getTime() ?? 0;
  const complete = rows.every(
    ({ scheduledFor, outcome }, index) =>
      scheduledFor.getTime() === first + index * 1_000 && outcome === 'succeeded',
  );
  console.log(
    complete
      ? `\n${rows.length} occurrences, ${rows.length} jobs, none missing, none twice.`
      : '\nERROR: not every second has a successful job. See the table.',
  );
  return complete && rows.length > 0;
}
