/**
 * DBOS, which keeps finished workflows. A job is a workflow. The modes are:
 *
 * - `queue`: A `DBOSClient` enqueues, and workers take the workflows from a queue. DBOS has no wakeups for queues, so
 *   the workers poll, ten times as often as by default. Transactions call the SQL function `dbos.enqueue_workflow`,
 *   which runs none of DBOS's code in Node.
 * - `client`: The same, but transactions call `DBOSClient.enqueueInTransaction`, which is what compares with a library.
 * - `direct`: Each slot starts one workflow after the other in its own process. This is the fastest way to run steps,
 *   because no queue is involved.
 */
import { DBOS, DBOSClient } from '@dbos-inc/dbos-sdk';
import { sqlStorage } from '../sql-storage.mjs';

const APPLICATION = 'bench';
const TARGET = { queueName: 'noop', workflowName: 'noop' };
const STREAM = 'tokens';
/** A connection for each of 1 000 jobs would exceed the server's limit. This is twice DBOS's default. */
const STREAM_POOL_SIZE = 20;
const POLL_MS = 100;

// DBOS sends a query on each new connection without awaiting it, for which `pg` would print a deprecation warning.
process.noDeprecation = true;

/** The options of the worker that is open. DBOS is global, so the workflow is registered only once in a process. */
let worker;

const workflow = DBOS.registerWorkflow(
  async (payload) => {
    for (let step = 0; step < worker.steps; step++) {
      await DBOS.runStep(async () => step, { name: `step-${step}` });
    }
    await worker.handler(payload);
  },
  { name: TARGET.workflowName },
);

const conversation = DBOS.registerWorkflow(
  async () => {
    const { agent } = worker;
    const answers = [];
    for (let turn = 0; turn < agent.turns; turn++) {
      answers.push(await DBOS.runStep(async () => agent.answer(), { name: `answer ${turn}` }));
      await DBOS.recv('message');
    }
    return agent.lengthOf(answers);
  },
  { name: 'agent' },
);

async function startAgent() {
  const handle = await DBOS.startWorkflow(conversation)();
  return {
    send: (message) => DBOS.send(handle.workflowID, message, 'message'),
    result: () => handle.getResult(),
  };
}

const writer = DBOS.registerWorkflow(
  async (job) => {
    const emit = (token) => DBOS.writeStream(STREAM, token);
    await DBOS.runStep(() => worker.writers.write(job, emit), { name: 'model' });
    await DBOS.closeStream(STREAM);
  },
  { name: 'writer' },
);

const streams = {
  startWriter: async (job) => (await DBOS.startWorkflow(writer)(job)).workflowID,
  async readStream(id, onToken) {
    for await (const token of DBOS.readStream(id, STREAM)) onToken(token);
  },
};

// A reader launches DBOS, and so gets notifications. A `DBOSClient` would poll once a second.
export const open = (options) =>
  options.handler || options.readsStreams ? openWorker(options) : openClient(options);

async function openWorker({ url, mode, slots, handler, steps = 0, jobs, agent, writers, readsStreams }) {
  worker = { handler, steps, agent, writers };
  const hasStreams = writers || readsStreams;
  DBOS.setConfig({
    name: APPLICATION,
    systemDatabaseUrl: url,
    applicationVersion: '1',
    // A process that launches takes over the running workflows of its executor id, so each process needs its own id.
    executorID: `process-${process.pid}`,
    logLevel: 'error',
    ...(mode === 'direct' && { systemDatabasePoolSize: hasStreams ? STREAM_POOL_SIZE : slots + 1 }),
  });
  await DBOS.launch();
  const close = () => DBOS.shutdown();
  if (hasStreams) return { ...streams, close };
  if (agent) return { startAgent, close };
  if (mode !== 'direct') {
    await DBOS.registerQueue(TARGET.queueName, { workerConcurrency: slots, minPollingIntervalMs: POLL_MS });
    return { close };
  }

  let started = 0;
  async function fillSlot() {
    while (started < jobs) await workflow({ n: started++ });
  }
  async function run() {
    await Promise.all(Array.from({ length: slots }, fillSlot));
    return started;
  }
  return { run, close };
}

async function openClient({ url, mode }) {
  const client = await DBOSClient.create({ systemDatabaseUrl: url, applicationName: APPLICATION });
  return {
    enqueue: (payload) => client.enqueue(TARGET, payload),
    enqueueInTransaction: (transaction, payload, key) =>
      mode === 'client'
        ? client.enqueueInTransaction(transaction, { ...TARGET, workflowID: key }, payload)
        : transaction.query(
            `select dbos.enqueue_workflow('noop', 'noop', array[$1::json], workflow_id => $2)`,
            [JSON.stringify(payload), key],
          ),
    close: () => client.destroy(),
  };
}

export async function storage({ url, mode }) {
  // A worker creates the schema and registers the queue.
  await (await open({ url, mode, slots: 1, handler() {} })).close();
  const tables = await sqlStorage(url, {
    table: 'dbos.workflow_status',
    others: ['dbos.workflow_input', 'dbos.workflow_output', 'dbos.operation_outputs', 'dbos.streams'],
    unfinished: `status <> 'SUCCESS'`,
    succeeded: `dbos.workflow_status where status = 'SUCCESS'`,
  });
  // Only the mode `direct` drains a backlog, and that mode creates its workflows while it runs.
  return { ...tables, fill: () => tables.query('checkpoint') };
}
