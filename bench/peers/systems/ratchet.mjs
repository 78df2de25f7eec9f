/**
 * Ratchet as an app has it: the packed build in a Nest application context, no option set but `concurrency` and the workload's. In the mode
 * `drop`, the jobs have `history: 'drop'`. `build` names the package to import. With `memberUrls`, the app has a group with
 * one instance for each URL, and only `enqueueMany` adds jobs.
 */
import 'reflect-metadata';
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { Module } from '@nestjs/common';
import { ModulesContainer, NestFactory } from '@nestjs/core';
import { prepare } from '../prepare.mjs';
import { sqlStorage } from '../sql-storage.mjs';

export const NAME = 'bench.noop';
const GROUP = 'servers';

const request = new AsyncLocalStorage();
const CONTEXT = { capture: () => request.getStore(), run: (saved, _ctx, next) => request.run(saved, next) };

export async function open({
  build,
  url,
  memberUrls,
  mode,
  databaseOf = (connection) => ({ connection }),
  ...workload
}) {
  const { slots, handler, steps, keys, limit = 1, hasLimitedHandler, hasContext } = workload;
  const { defineJob, Job, JobScheduler, RatchetInstances, RatchetModule } = await import(build);
  const common = { ...(mode === 'drop' && { history: 'drop' }), ...(memberUrls && { instance: GROUP }) };
  const defineKeyedJob = (count) =>
    defineJob('bench.keyed', { ...common, concurrency: { limit, key: ({ n }) => `key-${n % count}` } });
  const definition = keys ? defineKeyedJob(keys) : defineJob(NAME, common);
  async function runWithSteps(payload, context) {
    for (let step = 0; step < steps; step++) await context.step(`step-${step}`, async () => step);
    await handler(payload);
  }
  const providers = [
    providerOf(Job(definition), steps ? runWithSteps : handler),
    ...(workload.providers ?? []),
  ];
  if (hasLimitedHandler) providers.push(providerOf(Job(defineKeyedJob(1)), handler));
  const agent = workload.agent && (await agentOf(build, workload.agent));
  if (agent) providers.push(...agent.providers);
  const Writer = defineJob('bench.writer');
  const write = ({ job }, context) =>
    context.step('model', (step) => workload.writers.write(job, (token) => step.emit(token)));
  if (workload.writers) providers.push(providerOf(Job(Writer), write));

  class App {}
  const options = {
    ...(handler ? { concurrency: slots } : { worker: false }),
    ...(hasContext && { context: CONTEXT }),
    ...workload.moduleOptions,
  };
  const instances = memberUrls?.map((member, n) => ({
    name: `server-${n}`,
    group: GROUP,
    ...databaseOf(member),
  }));
  const imports = (instances ?? [databaseOf(url)]).map((instance) =>
    RatchetModule.forRoot({ ...instance, ...options }),
  );
  Module({ imports, providers })(App);
  const app = await NestFactory.createApplicationContext(App, {
    logger: workload.isSilent ? false : ['error', 'warn'],
    abortOnError: false,
  });
  if (memberUrls) {
    const group = app.get(RatchetInstances);
    return {
      enqueueMany: (payloads) => enqueueInGroup(group, definition, payloads),
      close: () => app.close(),
    };
  }
  const scheduler = app.get(JobScheduler);
  return {
    app,
    startAgent: () => agent.start(scheduler),
    startWriter: async (job) => (await scheduler.enqueue(Writer, { job })).id,
    async readStream(id, onToken) {
      for await (const { data } of scheduler.stream(id)) if (data.type === 'value') onToken(data.value);
    },
    enqueue: hasContext
      ? (payload) =>
          request.run({ userId: `user-${payload.n}` }, () => scheduler.enqueue(definition, payload))
      : (payload) => scheduler.enqueue(definition, payload),
    enqueueMany: (payloads) =>
      scheduler.enqueueMany(
        definition,
        payloads.map((payload) => ({ payload })),
      ),
    enqueueInTransaction: (transaction, payload, key) =>
      scheduler.enqueue(definition, payload, { transaction, ...(key && { idempotencyKey: key }) }),
    /** Calls `listener` with the number of claimed jobs after every request for jobs, including polls that find none. */
    onClaim: (listener) =>
      providerNamed(app, 'EngineEvents').on(
        'round_trip',
        ({ wanted, claimed }) => wanted > 0 && listener(claimed),
      ),
    /** Calls `listener` for every admission, which is a request for jobs with limits. */
    onAdmission(listener) {
      const store = providerNamed(app, 'LimitStore');
      const admit = store.admit.bind(store);
      store.admit = (admission) => {
        listener();
        return admit(admission);
      };
    },
    close: () => app.close(),
  };
}

async function agentOf(build, agent) {
  const { defineJob, defineSignal, Job } = await import(build);
  const [Agent, Answer] = [defineJob('bench.agent'), defineJob('bench.answer')];
  const Message = defineSignal('bench.message');
  const key = randomUUID();
  async function converse(_, context) {
    const answers = [];
    for (let turn = 0; turn < agent.turns; turn++) {
      const name = `answer ${turn}`;
      answers.push(
        await (agent.variant === 'call' ? context.call(name, Answer, {}) : context.step(name, agent.answer)),
      );
      await context.waitForSignal(`message ${turn}`, Message, { key });
    }
    return agent.lengthOf(answers);
  }
  return {
    providers: [providerOf(Job(Agent), converse), providerOf(Job(Answer), agent.answer)],
    async start(scheduler) {
      const job = await scheduler.enqueue(Agent, {}, agent.variant === 'inbox' ? { businessKey: key } : {});
      const send = (message) =>
        agent.variant === 'inbox'
          ? scheduler.signalOrStart(Message, message, { job: Agent, payload: {}, businessKey: key })
          : scheduler.signal(Message, message, { key, id: message.text });
      return { send, result: () => job.result() };
    },
  };
}

function enqueueInGroup(group, definition, payloads) {
  const parts = Map.groupBy(
    payloads.map((payload) => ({ payload })),
    ({ payload }) => group.pick(GROUP, `key-${payload.n}`).scheduler,
  );
  return Promise.all([...parts].map(([scheduler, jobs]) => scheduler.enqueueMany(definition, jobs)));
}

function providerOf(decorator, handler) {
  class Handlers {
    run(payload, context) {
      return handler(payload, context);
    }
  }
  decorator(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));
  return Handlers;
}

/** The package does not export the classes of its internal providers, so they are found by name. */
function providerNamed(app, wanted) {
  const providers = [...app.get(ModulesContainer).values()].flatMap((module) => [
    ...module.providers.values(),
  ]);
  const provider = providers.find(({ name }) => name === wanted);
  if (!provider)
    throw new Error(`Claims cannot be counted, because Ratchet has no provider named ${wanted}.`);
  return provider.instance;
}

/** Ascending, like the ids that `enqueue` gives. */
const ID = `(lpad(to_hex((extract(epoch from now()) * 1000)::bigint), 12, '0') || '70008' || lpad(to_hex(n), 15, '0'))::uuid`;
const insertJobs = (due) => `
  insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, payload)
  select ${ID}, '${NAME}', 1, 'default', 2, ${due}, now(), json_build_object('n', n)
    from generate_series(1, $1::int) n`;

export async function storage({ build, url, mode }) {
  await prepare('ratchet', { build, url });
  const tables = await sqlStorage(url, {
    table: 'ratchet.job',
    others: ['job_history', 'execution', 'idempotency_key', 'line', 'line_change', 'step'].map(
      (table) => `ratchet.${table}`,
    ),
    claimIndex: 'job_claim',
    succeeded: mode !== 'drop' && `ratchet.job_history where outcome = 'succeeded'`,
    insert: insertJobs(`date_trunc('milliseconds', now())`),
  });
  // An older baseline does not have this table.
  const [{ streams }] = await tables.query(`select to_regclass('ratchet.stream')::text as streams`);
  return {
    ...tables,
    async clear() {
      await tables.clear();
      if (streams) await tables.query(`truncate ${streams}`);
    },
    async fill(jobs, { keys, limit } = {}) {
      if (!keys) return tables.fill(jobs);
      await prepare('ratchet', { build, url, mode, keys, limit }, jobs);
      await tables.settle('ratchet.line');
    },
    async addDelayedAndFinished(jobs) {
      await tables.query(insertJobs(`now() + interval '1 day' + n * interval '1 second'`), [jobs]);
      await tables.query(
        `insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at,
                                          claim_seq, ended_at, executions, failures, crashes)
         select ${ID}, '${NAME}', 1, 'default', 2, 'succeeded', now(), now(), 1, now(), 1, 0, 0
           from generate_series(1, $1::int) n`,
        [jobs],
      );
      await tables.query('vacuum analyze ratchet.job_history');
    },
  };
}
