/**
 * The part of migration 18 that gives the SQL function `enqueue` the option `expiresIn`. The function stores the option
 * and reserves the job as `JobCompleter` does.
 *
 * The function never activates the feature. The lock of an activation would be held until the caller commits, and no node
 * could start in the meantime. So these jobs stay reserved until a process has activated the feature.
 */
import { enqueueJob, named } from './0017-sql-enqueue.js';
import { RESERVED_PREFIX, reservedQueueOf } from './0018-features.js';
import { EXTRAS_KEY, FEATURE_LIMIT, NORMAL_PRIORITY, STATUS } from './frozen.js';

/** Stores the option in the metadata, in the format of `withExtras`. */
const READ_EXPIRES_IN = `
    expires_in_ms := _enqueue_duration(${named('expiresIn')}, 1);
    if expires_in_ms is not null then
      given := jsonb_build_object('expiresInMs', expires_in_ms);
      if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata <> '{}' then
        new_job.metadata := new_job.metadata || jsonb_build_object('${EXTRAS_KEY}', given);
      else
        if new_job.metadata is not null then given := given || jsonb_build_object('metadata', new_job.metadata); end if;
        new_job.metadata := jsonb_build_object('${EXTRAS_KEY}', given);
      end if;
    end if;`;

/** The conditions are nested, so that a call without the option needs no right to read the table `feature`. */
const RESERVE = `
  new_job.status := ${STATUS.pending};
  if expires_in_ms is not null then
    if not exists (select from feature f where f.name = 'expiry' and f.activated_at is not null) then
      new_job.status := ${STATUS.waiting};
      new_job.turns := array[${RESERVED_PREFIX} || 'expiry'];
      new_job.line_order := 0;
      new_job.line := ${reservedQueueOf('new_job', 'new_job.turns')};
    end if;
  end if;`;

/** A node without limits claims reserved jobs only after this wakeup, or after its next check for such jobs. */
const ANNOUNCE_RESERVATION = `
  if new_job.line is not null then
    insert into line_change (line, name) values (new_job.line, new_job.name);
    if notifies then perform _enqueue_wake('${FEATURE_LIMIT}', ${NORMAL_PRIORITY}::smallint, false); end if;
  end if;`;

export const SQL_EXPIRY = enqueueJob({
  options: ['expiresIn'],
  columns: ['status', 'line', 'line_order', 'turns'],
  variables: '\n  expires_in_ms bigint;',
  readOptions: READ_EXPIRES_IN,
  beforeInsert: RESERVE,
  beforeWake: ANNOUNCE_RESERVATION,
});
