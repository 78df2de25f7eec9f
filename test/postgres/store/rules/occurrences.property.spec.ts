import * as fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { type ScheduleSpec } from '../../../../lib/jobs/definition/recurrence.js';
import { itAgreesWithPostgres, MINUTE_MS } from './both-stores.js';

const step = fc.record({
  kind: fc.constantFrom('fire', 'fire', 'trigger', 'promote', 'promote', 'end', 'end', 'end', 'take the key'),
  runs: fc.array(fc.constantFrom('run', 'skip', 'skip', 'wait', 'follow', 'follow'), {
    minLength: 1,
    maxLength: 2,
  }),
  ifBusy: fc.constantFrom(undefined, undefined, 'run', 'skip', 'wait'),
  missed: fc.nat(2),
});

const history = fc.record({
  overlap: fc.constantFrom('skip', 'queue', 'allow'),
  steps: fc.array(step, { minLength: 20, maxLength: 30 }),
});

itAgreesWithPostgres(
  'the rules for occurrences enqueue, queue and skip the same occurrences as PostgreSQL',
  history,
  async (play, { overlap, steps }) => {
    const schedules = play.store.schedules;
    const [id, businessKey] = [play.name('schedule'), play.name('key')];
    const { name, version, lane, priority, payload, tags } = play.newJob();
    const spec: ScheduleSpec = {
      ...{
        id,
        name,
        businessKey,
        overlap,
        expression: '* * * * *',
        timeZone: 'UTC',
        origin: 'api',
        owner: undefined,
      },
      ...{ misfire: 'once', jitterMs: 0, scope: 'cluster', enabled: true },
      template: {
        name,
        version,
        lane,
        priority,
        payload,
        tags,
        maxRetries: undefined,
        backoff: undefined,
        timeoutMs: undefined,
      },
    };
    let nextAt = await schedules.now();
    const later = (ms: number): Date => new Date(nextAt.getTime() + ms);
    await schedules.write([{ spec, revision: undefined, anchor: nextAt, nextAt }]);

    for (const { kind, runs, ifBusy, missed } of steps) {
      play.advance(MINUTE_MS);
      if (kind === 'take the key') await play.store.jobs.insert([play.newJob({ businessKey })]);
      if (kind === 'end')
        for (const claim of await play.claim(10)) await play.settle({ ...claim, outcome: 'succeeded' });
      if (kind === 'trigger')
        play.lines.push((await schedules.trigger({ id, jobId: uuidv7(), ifBusy }))?.outcome);
      if (kind === 'promote') play.lines.push((await schedules.promote(10)).map((job) => job.missed));
      if (kind === 'fire') {
        const { revision } = (await schedules.byIds([id])).schedules[0]!;
        const planned = runs.map((one, no) => ({
          at: later(no + 1),
          jobId: uuidv7(),
          delayMs: 0,
          missed,
          ifBusy: one,
        }));
        const ranges = missed > 0 ? [{ from: nextAt, to: nextAt, count: missed }] : [];
        await schedules.fire([
          { id, revision, nextAt, advanceTo: later(1_000), runs: planned, missed: ranges },
        ]);
        nextAt = later(1_000);
      }
      const occurrences = await schedules.occurrences({ scheduleId: id, limit: 100 });
      const { due } = await schedules.due({ node: { id: 'test', epoch: '1' }, leaseMs: MINUTE_MS, limit: 1 });
      const fates = occurrences.map(({ outcome, heldBy, jobStatus }) =>
        [outcome, heldBy && 'held', jobStatus].join(' '),
      );
      play.lines.push(`${kind}: ${fates.join()}; ${due[0]?.untold} untold`);
    }
    await schedules.delete([id]);
  },
);
