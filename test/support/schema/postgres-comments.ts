/** Has the comments of `docs/schema.sql`. Every table, view and sequence needs one. Run `npm run docs:schema` after a change. */
import type { Sections } from './schema-file.js';

export const SECTIONS: Sections = {
  Jobs: {
    job: {
      about:
        'The jobs that have not ended. The statement that ends a job moves its row to job_history or dead_letter, so this table is only as large as the backlog.',
      parts: {
        version:
          'The version of the format of the payload. A job that has recorded steps has 2 050 000 000 or 2 100 000 000 added.',
        priority: '0 lowest, 1 low, 2 normal, 3 high, 4 critical.',
        status:
          '0 pending, 1 running, 2 paused, 3 waiting for a limit, or for a node that knows a feature. A job at a wait of its steps has no status of its own: see "waits".',
        payload: 'Null if the payload is in job_payload.',
        claim_seq: 'The number of the latest claim. An outcome is only recorded if it carries this number.',
        bucket: 'The bucket that has claimed the running job.',
        begun_at:
          'When the running execution started. A job that was claimed ahead can be running without this time.',
        parent_id: 'The parent job, or the batch.',
        pause_requested:
          'True if the job was paused while it was running. The pause applies when that execution releases the job.',
        idempotency_key:
          'The ctx.idempotencyKey of the job, as handler_key has derived it from the key at the enqueue.',
        trace: 'The trace context of the enqueue.',
        line: 'The id of the key queue. Null for a job that needs no permit.',
        line_order:
          '0 unordered, 1 ordered by the first permit, 2 ordered, and a failed or paused job also blocks the key queue.',
        turns:
          'The permits that the job needs. A permit of the limit "#feature" reserves the job for nodes that have that feature.',
        rate_turns: 'The permits under which rates count the job. Null if they equal "turns".',
        limit_key:
          'The limitKey that the enqueue has passed, from which a node can compute the permits later.',
        outage_since: 'When the job was first snoozed, in a series of snoozes for a service that is down.',
        waits:
          'With true, a pending job is suspended at a wait until scheduled_at, which is its first timer. Null if the job has never had a wait.',
        woken: 'True if a signal arrived while the job was running.',
        undo: '1 the job has steps to compensate if it fails or is canceled, 2 the compensations have started.',
        first_due_at:
          'When the job was first due. Null until a retry, a snooze or a crash has moved scheduled_at.',
        was_paused: 'True if the job was paused since its enqueue or its last redrive.',
        merged_at: 'When the last debounced call was merged into the job.',
        job_bucket:
          'Finds the jobs of a bucket. The index is partial, so that the statement that records an outcome cannot use it.',
        job_claim:
          'A claim reads one range for each priority. Delayed jobs lie behind that range, and cost nothing.',
        job_line: 'The jobs of each key queue, in their order.',
        job_recurring: 'Finds the live jobs of a schedule.',
        job_suspect:
          'Jobs that were running in two or more crashes are claimed one at a time, so that they cannot harm other jobs.',
        job_turns: 'The permits in use are counted from these rows and from kept_permit.',
      },
    },
    job_payload: {
      about: 'The payloads above about 1 kB. A payload stays here when its job moves to another table.',
    },
    job_history: {
      about:
        'The jobs that have succeeded or were canceled. ensure_partitions creates a partition for each day (UTC), named job_history_YYYYMMDD, and retention drops whole partitions. The table job explains the columns.',
    },
    dead_letter: {
      about:
        'The jobs that have failed permanently. A row keeps all that a redrive needs. The table job explains most columns.',
      parts: {
        late_outcome: 'How the last handler ended, if it ended after its claim, for example after a timeout.',
        unblocked: 'True if an operator has let the key queue continue without this job.',
      },
    },
    debounce_failure: {
      about:
        'The debounced jobs that have failed, were paused while a later job of their key ran, or got their key only after a job of that key had failed. A row stays until its job has succeeded, was canceled or was deleted. The function note_debounced_end keeps this table.',
      parts: {
        is_superseded:
          'True once the job has failed, and a later job of the key has succeeded. A redrive by filter then leaves the job out.',
        superseded_by: 'The later job that has succeeded. Null if that happened before migration 21.',
        merged_at:
          'The merged_at of the live job at that success. If a call was merged since, superseded_by does not count.',
        was_last:
          'True once the key has had no live job after this failure. A job without a row was then committed later, whenever it was created.',
      },
    },
    execution: {
      about:
        'The executions that have ended and that no row of a job describes, such as a failed attempt before a retry. The table has a partition for each day, like job_history.',
      parts: {
        late_outcome: 'How the handler ended, if it ended after its claim, for example after a timeout.',
      },
    },
    job_log: {
      about:
        'The lines that handlers have written with ctx.logger. There is no foreign key, because a job moves from table to table.',
      parts: { gap: 'The number of lines that were dropped right before this line.' },
    },
    idempotency_key: {
      about:
        'The job that each idempotency key refers to, until the key expires. Receipts are rows here too, so that a spooled job is restored only once, and a debounced call is merged only once.',
      parts: {
        name: 'The job name of the call that took the key.',
        lasts_while_live:
          'True if the key stays taken after expires_at, while its job is live. Null if an older release has stored the key.',
        tenant: 'The tenant of the call that took the key, or else of the job that the key refers to.',
        named_until:
          'The name and the tenant count only if this equals expires_at, because 0.2.0 stored a key over an expired one without changing the name.',
      },
    },
    failure_handler: {
      about:
        'The names of the jobs that have an @OnJobFailure handler. The statement that dead-letters such a job also inserts the job "<name>#failed" into this lane.',
    },
    discarded_job: {
      about:
        'Notes that a job was discarded soon after its end. Without the note, a watcher would take the missing job for a success without history, and the check after a failover would take it for a lost commit.',
      parts: { key: 'A hash of the id, so that nothing of the job is kept.' },
    },
  },

  'Nodes, buckets and lanes': {
    node_epoch: { about: "Numbers the registrations of nodes, and the fencing tokens of the app's locks." },
    node: {
      about:
        'The registered worker processes, with what each can run and its last heartbeat. A node is identified by its id and its epoch.',
      parts: {
        grace_ms:
          "The node's own heartbeat grace. A node with a shorter grace does not declare this node dead any sooner.",
        disabled: 'The priorities that the node has disabled, as {"lane": [0, 1]}.',
        cordoned_at: 'When an operator drained the node.',
        vitals:
          'The measurements of the last heartbeat. They are text, so that no value can make a heartbeat fail.',
        features: 'The features that the node knows.',
        features_epoch: 'Always null. The registration of a node of 0.4.0 names the column.',
      },
    },
    departure: {
      about: 'The nodes that have left or died, so that a diagnosis can say which node last had a handler.',
      parts: { crashed: 'True if the node left buckets behind.' },
    },
    bucket: {
      about:
        'A bucket owns the jobs that one node has claimed in one lane. A claim takes a shared lock on the row, so a node that takes the bucket away must wait for that claim.',
      parts: {
        epoch: 'Increases when the bucket is taken from its owner.',
        drainer_id: 'The node that is rescuing the jobs of a lost bucket.',
        bucket_fallback: 'Each lane has at most one active fallback bucket.',
      },
    },
    start_mark: {
      about:
        'Always empty. Release 0.4.0 needs this table to tell the version of a schema whose table "migration" was emptied.',
    },
    notice: {
      about:
        'Notifies a node that one of its running jobs was canceled. The next heartbeat of that node fetches and deletes the row.',
    },
    lane: {
      about: 'The state of each lane that is paused or has disabled priorities. Other lanes need no row.',
      parts: { disabled: 'The priorities that every live node of the lane has disabled.' },
    },
    lease: {
      about:
        'Locks that expire. Ratchet\'s own leases choose one node for work such as retention. The app\'s locks have names that begin with "lock:", and their owner is in node_id.',
    },
    feature: {
      about:
        'The features that a process has tried to activate, such as encryption. A node that lacks an active feature cannot register.',
      parts: {
        wanted_at: 'When a process last tried to activate the feature.',
        activated_at: 'Null while some node lacks the feature.',
      },
    },
  },

  Schedules: {
    schedule_revision: { about: 'Numbers the revisions of schedules.' },
    schedule: {
      about:
        'The recurring schedules, each with the template of its jobs and the time at which it is next due.',
      parts: {
        job_seq:
          'Increases with each job and each waiting occurrence. A node that has read the jobs of the schedule under a lower number must read them again.',
        untold: 'The number of missed occurrences that no run has reported yet.',
        orphaned_at:
          'Infinite while the schedule is dormant, so that no node of 0.4.0 removes it. A removed schedule has a time here until its jobs are canceled.',
        dormant_at: 'Since when no live node declares the schedule.',
        dormant_next_at: 'The due time of a dormant schedule, whose next_at is null.',
        woke_at: 'When the last dormancy ended. The due times before that are subject to misfire.',
        extras: 'What each job gets under the key ratchet:extras of its metadata.',
        features: 'Only nodes of 0.4.0 write and read this column.',
        key_orders: 'The order of the keys in the payload and the context, if jsonb changes that order.',
      },
    },
    occurrence: {
      about:
        'What became of each due time of a schedule. The primary key ensures that a due time fires only once.',
      parts: {
        through_at:
          'One row can stand for a range of missed occurrences. This is the last of them, and "count" is their number.',
        payload:
          'Like "tags" and "extras", the value that a triggered occurrence has instead of that of its schedule.',
        held_by: 'The job that held the business key.',
        key_orders: 'Like the column of schedule, for the values of a triggered occurrence that had to wait.',
        is_checked: 'Nothing reads this column. Nodes of 0.4.0 write it.',
      },
    },
  },

  Limits: {
    limit_rule: {
      about:
        'Each limit as a node last declared it, with the numbers and the pause that were set at run time.',
      parts: {
        has_key_numbers:
          'True once a key of the limit has had its own numbers. Admissions read limit_key only for such limits.',
      },
    },
    limit_key: {
      about:
        'The numbers that were set for one key of a limit. Each takes precedence over the same number of the whole limit.',
    },
    limit_hold: {
      about:
        'The keys of limits that may start no job until a certain time. A hold on the empty key applies to all keys.',
    },
    limit_start: {
      about:
        'The jobs that one admission has started under one rate. The starts of a key are numbered, so two rows give the number of starts in a window.',
      parts: { bucket: 'Set until that bucket has confirmed that the handlers were called.' },
    },
    limit_cost: {
      about:
        'The costs under one key of a rate with a cost. A row has the sum for one two-hundredth of the window, so the number of rows does not depend on the number of jobs.',
      parts: {
        slot_ms: 'When that part of the window begins, in milliseconds since 1970.',
        at: 'The latest start or report. The whole sum counts for one window from this time.',
        buckets: 'The buckets that have yet to confirm that the handlers were called.',
      },
    },
    limit_waiter: {
      about:
        'The first job that does not fit into one key of a rate with a cost. Later jobs must leave its cost free. A row counts only while its job waits.',
      parts: {
        check_at: 'When an admission will check the job again. The row stops counting 5 seconds later.',
        lines: 'The key queues that were last skipped for this key. A lower cost wakes them.',
      },
    },
    limit_breaker: {
      about: 'The state of each circuit breaker that has had a failure.',
      parts: {
        failures: 'The times of the recent failures, while the breaker is closed.',
        opened_at: 'Failures of jobs that were claimed before this time do not count.',
        trial_job: 'With trial_seq, the claim of the current trial.',
      },
    },
    line: {
      about:
        'The key queues, each with its first job as an admission last saw that job. An admission (a claim of jobs with limits) reads this table instead of the backlog. Only admissions write here.',
      parts: {
        stream:
          'A hash of the name, the lane and the priority, which is cheaper to index than those columns.',
        head: 'The id of the first job. head_row is the ctid of that job.',
        served_at:
          'When the queue last started a job. The queue then moves to the back, so that one key cannot delay the others.',
        since: 'Since when the first job has been waiting.',
        due_at: 'When an admission should next consider the queue.',
        resumed_after:
          'The number of executions of the first job. Null unless that job has been at a wait or is being undone.',
      },
    },
    schedule_success: {
      about:
        'The runs of schedules that have succeeded, for ctx.lastSucceeded. Each firing deletes all but the latest.',
      parts: {
        due_at:
          "The planned time as ISO text, as in the job's metadata. A row with an empty string shows that the runs before migration 20 have been looked up.",
      },
    },
    job_scope: {
      about:
        'The job names of an app with tenants, as a worker last declared them. An enqueue without the definition reads this table.',
      parts: {
        has_tenant_keys:
          'Null if the job needs no tenant. Otherwise nodes of 0.4.0 scope the keys if this is true.',
        has_global_keys: 'True if the job has perTenant: false.',
        tenant_field: 'The option context.tenant of the worker.',
      },
    },
    key_lock: {
      about:
        'Lets a call without a tenant and the call of a tenant wait for each other. The function lock_key_scopes explains the rows.',
    },
    queue_rule: {
      about:
        'Says for each debounced or ordered job name where its jobs wait, as a node last declared it. A job with an orderKey joins that queue at once.',
    },
    line_change: {
      about:
        'The key queues whose first job may have changed. Enqueues and triggers insert here instead of updating the table line, so an open transaction blocks nothing. Admissions consume the rows.',
      parts: { line: 'Null if a limit has changed.' },
    },
    admission_cursor: {
      about:
        'Where admissions find the live rows while an old snapshot keeps dead ones. The function place_cursors explains the rules. The table has one row. Without cursors, only no and renew_at are set.',
      parts: {
        no: 'Rises with each update, so that the live version of the row is the last entry of the index. A deleted row with a negative number is the marker of has_old_snapshot.',
        renew_at:
          'From this time on, an admission may read the indexes from their start, and place or drop the cursors.',
        queues: 'For each stream of the table line that has rows, the first due_at.',
        changes_from: 'The older rows of line_change are applied, except for those of open_transactions.',
        open_transactions: 'For the id of each open transaction, a time before which it has written nothing.',
        holders:
          'Together with new_holders, the ids of all running jobs with limits, and of some that have ended.',
        unconfirmed_starts: 'The ctids of the recent rows of limit_start that have a bucket.',
      },
    },
    kept_permit: {
      about:
        'The permits of a job whose claim has ended, but whose handler may still be running. The node deletes the row when the handler ends.',
    },
    contender: {
      about:
        'One row for each bucket whose jobs wait for limits. The row holds the arguments that the bucket passes to "admit", so that other buckets can compute which jobs this bucket would take, and leave permits for those jobs.',
      parts: {
        kind: 'A hash of the arguments. Buckets with the same hash would take the same jobs.',
        slots: 'The number of free slots that the bucket had after its last admission.',
        offered_at: 'When another bucket left a permit for this bucket. Null if no such offer is open.',
        reserved_until:
          'Until this time, the bucket claims no jobs without limits, so that its slots stay free for an offered permit.',
      },
    },
  },

  'Steps, signals and batches': {
    step: {
      about: 'The records of steps and waits, which a later execution of the job replays.',
      parts: {
        value: 'The type is json, because jsonb would change the order of keys.',
        took: 'The signal that ended the wait.',
        answer_no: 'The order in which the handler received results and failures.',
        needs_commit:
          'The claim under which the step ran in a transaction of the app. Such a record is only valid if step_commit has a matching row.',
        wrote_rows: 'True if the step may have changed rows in that transaction.',
      },
    },
    step_commit: {
      about:
        "Proves that the app's transaction around a step has committed, because the row is inserted in that transaction.",
    },
    step_wait: {
      about: 'What the open waits of live jobs wait for: a signal, the end of a batch, or a time.',
      parts: {
        tenant: 'The tenant of a job that waits for a signal, or the empty string.',
        step_wait_of_tenants: 'Lets a global signal wake the jobs of all tenants in the order of their ids.',
      },
    },
    signal: {
      about:
        'The signals that were sent, so that a job also finds a signal that arrived before its wait began.',
      parts: {
        id: "Not unique, because a second sender would have to wait for the first sender's transaction. A job skips the repeats.",
        tenant: 'The tenant that has sent the signal, or the empty string.',
        per_tenant:
          'If this is true here or in step_wait, the signal does not reach the wait of another tenant.',
      },
    },
    signal_news: {
      about: 'The signals and the ends of batches whose waiting jobs have yet to be woken.',
      parts: { after: 'The last job that was woken, if one statement could not wake all jobs.' },
    },
    inbox: {
      about:
        'The signals of signalOrStart. The live job with this name and business key reads them, each only once.',
      parts: {
        id: 'A hash of the inbox, the tenant, the signal and its id, so that a repeat is dropped.',
        inbox: 'A hash of the job name and the business key.',
        tenant: 'The tenant that has sent the signal, or the empty string.',
        start: 'The job to enqueue if the key has no live job.',
        state:
          '0 the job has yet to be woken, 1 unread, 2 unread and set aside for the next job of the key, 3 read.',
        job_id: 'The job that is to read the signal, or that has read it in the wait "step".',
        offered:
          'Describes the unread signals for which a job was last started. The same signals start no second job.',
      },
    },
    stream: {
      about:
        'The values of ctx.emit. A row has what one job has emitted between two writes. There is no foreign key, because a job moves from table to table.',
      parts: {
        no: "The row's position in the job's stream, from 1 and without gaps.",
        writer:
          'Identifies the execution. A reader notices by this column that a failover has replaced a row.',
        changes: 'JSON that says which attempts have started, grown or been dropped.',
        content: 'The values as JSON, or their envelope.',
      },
    },
    signal_taken: {
      about:
        'The signals that the ended jobs of a chain have received, so that a successor from ctx.continue skips them.',
      parts: {
        chain_id: 'The id of the first job of the chain.',
        signal: 'A hash of the name, the key and the id.',
      },
    },
    batch: {
      about:
        "The batches of jobs. The ids of a batch's jobs follow the id of the batch, so those jobs are counted as a range of each table.",
      parts: {
        whole: 'True if all payloads were sent. Otherwise the batch cannot succeed.',
        redrives: 'Counts the redrives, so that a check that has missed a redrive cannot end the batch.',
      },
    },
    batch_canceled: {
      about:
        'The canceled jobs of batches. job_history has no index that separates them from the jobs that have succeeded.',
    },
  },

  Operations: {
    migration: {
      about: 'The migrations that were applied.',
      parts: {
        oldest_node: 'The schema version that a node must know to keep working after this migration.',
      },
    },
    generation: {
      about:
        'One row that describes the current generation of the database. A crash, a failover or a restore begins a new generation, whose claim numbers and epochs lie above all that may have been lost.',
      parts: {
        heartbeats:
          'For each node, the last heartbeat that the database still had when this generation began.',
        timeline: 'The WAL timeline of the server, or null if the host does not expose it.',
        promoted_at: 'When a generation last began on a different timeline.',
        lost_commits_at: 'When a node last found that commits were lost.',
      },
    },
    live_generation: {
      about:
        'A generation lasts as long as its row here is valid. PostgreSQL empties an unlogged table after a crash and at a promotion. After a restore, the table has a new oid that no longer matches table_oid.',
    },
    data_key: {
      about:
        'The keys that encrypt the values of jobs, each wrapped by a key of the app. Keep this table in every backup, because nothing else can decrypt those values.',
      parts: {
        generation:
          'Not unique, so that rows from a backup can be inserted beside a key that the app has created in the meantime.',
        wrapped_by: "The name of the app's key. Null if the app's KMS wraps this key.",
      },
    },
    archive: {
      about:
        'Has one row with the progress of the archiver while archiving is on. Retention then deletes only the jobs that are archived.',
      parts: { run_id: 'The run that may save its progress.' },
    },
    tally: {
      about:
        "The counters behind the dashboard's charts, for each lane and interval. The table is a ring: a later interval takes over the slot of an old interval.",
      parts: {
        lane: 'The empty string stands for all lanes.',
        step_ms: 'The length of the interval that begins at "at".',
        started: 'The number of waits in wait_ms.',
        timed: 'The number of durations in duration_ms.',
        backlog: 'The highest number of due jobs that was counted in the interval.',
      },
    },
    operator_action: { about: 'The log of what operators have done from the command line or the dashboard.' },
  },

  Views: {
    jobs: {
      about:
        'All jobs of job, job_history and dead_letter, with the status as a word, the version that was enqueued, and the payload from wherever it is stored.',
    },
    executions: {
      about:
        'All executions: the rows of execution, and those that the rows of running and ended jobs describe.',
    },
  },
};
