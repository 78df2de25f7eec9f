/** DBOS, whose workflows start directly in the calling process. A delayed workflow waits in a queue. */
import { DBOS } from '@dbos-inc/dbos-sdk';
import { open as openDbos } from '../../systems/dbos.mjs';
import { payloadOf, range, SLOTS } from '../rows/shapes.mjs';

const QUEUE = 'delayed';
const DAY_SECONDS = 86_400;

/** DBOS registers workflows only before its launch, so one workflow calls the function that a row has given for a name. */
const functions = new Map();
const workflow = DBOS.registerWorkflow(async (name, payload) => functions.get(name)(payload), {
  name: 'call',
});

const scheduled = DBOS.registerWorkflow(async () => {}, { name: 'scheduled' });

export async function open({ url }) {
  const { close } = await openDbos({ url, mode: 'direct', slots: SLOTS, handler() {} });
  await DBOS.registerQueue(QUEUE);
  function appFor(name) {
    /** Returns a function that starts `run` as a workflow, and resolves to its handle. */
    function define(suffix, run, options) {
      functions.set(`${name}.${suffix}`, run);
      return (payload) => DBOS.startWorkflow(workflow, options)(`${name}.${suffix}`, payload);
    }
    const startAll = (count, start) => Promise.all(range(count).map((n) => start(payloadOf(n))));
    const idsOf = (handles) => handles.map(({ workflowID }) => workflowID);
    /** Runs `count` workflows to their end. */
    async function runAll(count, start) {
      const handles = await startAll(count, start);
      await Promise.all(handles.map((handle) => handle.getResult()));
      return idsOf(handles);
    }
    const start = define('job', ({ n }) => n);
    const startDelayed = define('job', ({ n }) => n, {
      queueName: QUEUE,
      enqueueOptions: { delaySeconds: DAY_SECONDS },
    });
    return {
      DBOS,
      name,
      scheduled,
      define,
      start,
      startDelayed,
      startAll,
      runAll,
      addDelayed: async (count) => idsOf(await startAll(count, startDelayed)),
      addSucceeded: (count) => runAll(count, start),
    };
  }
  return { appFor, close };
}
