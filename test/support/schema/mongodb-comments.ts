/** Has the comments of `docs/mongodb-schema.md`. Every collection and index needs one. Run `npm run docs:schema` after a change. */
import type { Sections } from './schema-file.js';

export const SECTIONS: Sections = {
  Jobs: {
    job: {
      about:
        'Every job, from its enqueue until retention deletes it. All that must change together is in this one document: the state, the latest executions and steps, and the permits that the job holds. `priority` runs from 0 (`lowest`) to 4 (`critical`), and `limits.turns` lists the permits that the job needs. Each index is partial, so ended jobs never slow down a claim.',
      parts: {
        queue:
          'Claims. A live job that is not running has a `queue`: `plain`, `suspect`, `limited` or `paused`. The last keys let a claim choose jobs without reading their documents.',
        bucketId: 'Finds the running jobs of a bucket.',
        endedAt: 'Finds ended jobs, for retention and for the latest failures.',
        heldKey: 'Lets only one live job hold a business key.',
        businessKey: 'Finds the live and ended jobs with a business key.',
        heldDebounceKeys:
          'Finds the live jobs of all tenants with a debounce key, for a call without a tenant.',
        bareKey: 'Finds the jobs of all tenants with a business key, also if the key belongs to a tenant.',
        heldBareKey: 'Lets a tenant hold a business key only once while a deploy switches `perTenant`.',
        parentId: 'Finds the children of a job.',
        tenant: 'Finds the jobs of a tenant.',
        liveScheduleId: 'Finds the live jobs of a schedule.',
        debounceKey: 'Finds the last job of a `debounce` key.',
        'notice.nodeId': 'Lets a heartbeat find the running jobs of its node that were canceled.',
        closedSince: 'Finds the jobs that contain executions which retention may delete.',
        unusual: 'Lists failed, canceled and paused jobs without reading the others.',
        suspended: 'Separates the jobs that are at a wait from the other jobs of a queue.',
        reserved: 'Finds the jobs that are reserved for nodes that have a feature.',
        'branches.topic': 'Finds the jobs that wait for a signal, or for the end of a batch.',
        'batch.id': 'Counts the jobs of a batch by status.',
        keyQueue: 'Lists the jobs of each key queue, in their order.',
        changedQueue: 'Finds the jobs whose last change `key_queue` does not reflect yet.',
        'seats.permit':
          'Enforces concurrency limits. A key has as many numbered seats as its concurrency, and only one job can hold a seat.',
      },
    },
    execution: {
      about:
        'The executions that no longer fit into the document of their job, and those whose late outcome arrived while the job was running.',
      parts: { jobId: 'Finds the executions of a job.', endedAt: 'Finds old executions, for retention.' },
    },
    log: {
      about: 'The lines that handlers have written with `ctx.logger`.',
      parts: { jobId: "Lists a job's lines in order, and gives their size without reading them." },
    },
    key: {
      about:
        'The job that each idempotency key refers to, until the key expires. The receipts of the spool and of debounced calls, the notes about discarded jobs, and the locks between calls with and without a tenant are here too.',
      parts: {
        bareKey:
          'Finds the keys of tenants, and their announcements, that a call without a tenant may repeat.',
        tenant: 'Finds the keys of a tenant, to remove them.',
        expiresAt: 'Finds expired keys, for retention.',
        'notice.nodeId':
          'Lets a heartbeat find the running jobs of its node that were canceled and then discarded.',
      },
    },
    failure_handler: {
      about:
        'The names of the jobs that have an `@OnJobFailure` handler, each with the lane of that handler.',
    },
    deletion: {
      about:
        'Lists the jobs that are being deleted, so that retention can delete their documents in other collections if the deleting process dies.',
    },
  },

  'Nodes, buckets and lanes': {
    node: {
      about:
        'The registered worker processes, with what each can run and its last heartbeat. A validator rejects the nodes of releases before 0.4.0, if the user who migrated was allowed to add one.',
    },
    departure: {
      about: 'The nodes that have left or died, so that a diagnosis can say which node last had a handler.',
      parts: { leftAt: 'Finds the oldest departures, in order to delete them.' },
    },
    bucket: {
      about: 'A bucket owns the jobs that one node has claimed in one lane.',
      parts: { fallback: 'Allows only one active fallback bucket for each lane.' },
    },
    lane: { about: 'Says which lanes are paused.' },
    cluster: {
      about:
        'One document with the active features, and with the counters for the epochs of nodes and the fencing tokens of locks. Each debounced or ordered job name also has a document `queue:<name>`, which says where a job with an orderKey waits. A job name that needs a tenant has a document `scope:<name>`.',
    },
    feature: { about: 'The features that a process has tried to activate, with the time of the last try.' },
    lease: {
      about:
        "Locks that expire: the app's locks, and Ratchet's own leases, which choose one node for work such as retention.",
    },
    claim_lease: {
      about:
        'Lets the nodes claim the jobs of a busy lane one after another, so that they do not choose the same jobs. No guarantee depends on these leases. A node also writes the document `#majority` in order to wait until earlier writes are on a majority of the members. The document `#held` lists the jobs that transactions of the app have recently canceled.',
    },
    wakeup: {
      about:
        'The messages of the default coordinator. Every worker follows this collection with a tailable cursor.',
    },
  },

  Schedules: {
    schedule: {
      about:
        'The recurring schedules, each with the template of its jobs and the time at which it is next due.',
      parts: {
        nextAt: 'Finds the due schedules.',
        businessKey: 'Lets only one schedule have a business key.',
        waiting: 'Finds the schedules that have waiting occurrences.',
        fault: 'Finds the broken schedules.',
        removedAt: 'Finds the removed schedules, whose documents have yet to be deleted.',
        origin: 'Lists the schedules that come from decorators, or from the API.',
        tags: 'Lists the schedules with a tag.',
      },
    },
    occurrence: {
      about:
        "What became of each due time of a schedule. The id consists of the schedule's `history` and that time, so a due time fires only once.",
      parts: {
        run: 'Lists the waiting occurrences of a schedule, oldest first.',
        decidedAt: 'Finds old occurrences, for retention.',
      },
    },
  },

  Limits: {
    limit: {
      about:
        'Each limit as a node last declared it, with the numbers and the pause that were set at run time.',
    },
    limit_key: {
      about:
        'The state of one key of a limit: its recent starts or costs, the first job that waits for its budget, its hold, its circuit breaker and its own numbers. The empty key has the state that all keys share. An id that starts with `#override` holds numbers that a transaction of the app has set, until they are applied.',
      parts: {
        keepUntilMs: 'Finds the documents that are no longer needed.',
        changed: 'Finds the keys that have their own numbers.',
        heldUntilMs: 'Finds the held keys of a limit.',
        'breaker.isOpen': 'Finds the open circuit breakers of a limit.',
      },
    },
    key_queue: {
      about:
        'One hint for each key queue, which holds the jobs that wait for the same permits. The hint describes the first job, so an admission (a claim of jobs with limits) reads only the first few queues.',
      parts: {
        group: 'Lists similar queues in the order in which they may start a job.',
        isStale: 'Finds the hints that must be read again from their jobs.',
      },
    },
    contender: {
      about:
        'What each bucket with limits can run, so that other buckets can leave a permit for a job that should start first.',
    },
  },

  'Steps, signals and batches': {
    step: {
      about:
        "The records and large values of steps that are not in the document of their job, and the marks which prove that the app's transaction around a step has committed. Each id begins with the id of the job, so no further index is needed.",
    },
    signal: {
      about:
        'The signals that were sent, so that a job also finds a signal that arrived before its wait began.',
      parts: {
        topic: 'Lists the signals for a wait, oldest first. A topic is a hash of the name and the key.',
        identity: 'Finds the repeats of a signal. An identity is a hash of the name, the key and the id.',
        at: 'Finds old signals, for retention.',
        tenant: 'Finds the signals that a tenant has sent, to remove them.',
        'wake.id': 'Finds the signals whose waiting jobs have yet to be woken.',
      },
    },
    inbox: {
      about:
        'The signals of signalOrStart. The live job with their name and business key reads them, each only once.',
      parts: {
        unread:
          'Lists the unread signals of an inbox, oldest first. An inbox is a hash of the job name and the key.',
        active: 'Finds the unread signals that start a job if their key has none.',
        step: 'Finds the signals that a job has read, for a redrive that repeats its waits.',
        isNew: 'Finds the signals whose job has yet to be woken.',
        tenant: 'Finds the signals that a tenant has sent, to remove them.',
        at: 'Finds old signals, for retention.',
      },
    },
    stream: {
      about:
        'The values of ctx.emit. A document has what one job has emitted between two writes, and its id is the job id and a number.',
      parts: { changes: 'Finds the documents that start or drop an attempt, without reading the values.' },
    },
    signal_taken: {
      about:
        'The signals that the ended jobs of a chain have received, so that a successor from ctx.continue skips them.',
      parts: { at: 'Finds old notes, for retention.' },
    },
    batch: {
      about: 'The batches of jobs.',
      parts: {
        tenant: 'Finds the batches of a tenant, to remove them.',
        isOpen: 'Lists the batches that have not ended.',
        parentId: 'Finds the batches of a job.',
        'wake.id': 'Finds the ended batches whose waiting jobs have yet to be woken.',
      },
    },
  },

  Operations: {
    migration: { about: 'The migrations that were applied.' },
    data_key: {
      about:
        'The keys that encrypt the values of jobs, each wrapped by a key of the app. Keep this collection in every backup, because nothing else can decrypt those values.',
      parts: { generation: 'Decides which of two new keys gets a generation.' },
    },
    archive: {
      about:
        'Has one document with the progress of the archiver while archiving is on. Retention then deletes only the jobs that are archived.',
    },
    tally: {
      about: "The counters behind the dashboard's charts, for each lane and interval.",
      parts: { expiresAt: 'Lets the server delete old intervals.' },
    },
    operator_action: {
      about: 'The log of what operators have done from the command line or the dashboard.',
      parts: {
        latest: 'Lists the latest actions.',
        expiry: 'Lets the server delete an action after 90 days.',
      },
    },
  },
};
