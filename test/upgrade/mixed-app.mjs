/**
 * The app that mixed-cases.ts runs on a release and on today's code at the same time. Each release serves the lane with
 * its own name, so a test chooses the release that runs a job. The app uses encryption and context, which both releases must write alike.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { Inject } from '@nestjs/common';
import { encryption } from './encryption.mjs';

/**
 * @param ratchet - the library of either release.
 * @param database - see app-database.mjs.
 * @param release - `old` or `new`.
 */
export function defineMixedApp(ratchet, database, release) {
  const { defineJob, defineSignal, Job, JobScheduler, OnJobFailure, UnrecoverableError } = ratchet;
  const perTenant = { perTenant: true };
  /** Only today's code says whether tenants share these definitions, as in the deploy that upgrades Ratchet. */
  const choice = (options) => (release === 'new' ? options : {});
  const jobs = {
    Echo: defineJob('mixed.echo'),
    Parent: defineJob('mixed.parent'),
    Ordered: defineJob('mixed.ordered', {
      concurrency: { limit: 1, key: () => 'a' },
      ...choice({ limitPerTenant: false }),
    }),
    Debounced: defineJob('mixed.debounced', { debounce: { period: '1h' } }),
    Debouncer: defineJob('mixed.debouncer'),
    Relay: defineJob('mixed.relay'),
    Caller: defineJob('mixed.caller'),
    Failing: defineJob('mixed.failing', { maxRetries: 1, backoff: { type: 'fixed', delay: '1h' } }),
    Scoped: defineJob('mixed.scoped', perTenant),
    Hourly: defineJob('mixed.hourly', { ...perTenant, rateLimit: { max: 1, duration: '1h' } }),
    Waiter: defineJob('mixed.waiter'),
    Recipient: defineJob('mixed.recipient'),
    Once: defineJob('mixed.once', choice({ atMostOnce: true })),
    Poster: defineJob('mixed.poster'),
    Priced: defineJob('mixed.priced', {
      rateLimit: { max: 100, duration: '1h', ...choice({ cost: ({ tokens = 30 }) => tokens }) },
    }),
  };
  const Approved = defineSignal('mixed.approved', perTenant);
  const Delivered = defineSignal('mixed.delivered', choice(perTenant));
  const Baton = defineSignal('mixed.baton', { perTenant: false });
  const tenant = new AsyncLocalStorage();
  const note = (ctx, name, key = '') => database.addCall({ job: ctx.jobId, name, key, release });

  async function echo(payload, ctx) {
    await note(ctx, 'echo');
    if (payload.hangsOn === release) await new Promise(() => {});
    return { release, tenant: tenant.getStore(), payload };
  }

  const handlers = {
    Echo: echo,
    Debounced: echo,
    Debouncer: async (payload, ctx) => (await ctx.enqueue(jobs.Debounced, payload, { lane: release })).id,
    Scoped: echo,
    Hourly: echo,
    Once: echo,
    Priced: echo,
    async Poster(_payload, ctx) {
      const post = async ({ signal }) => {
        await note(ctx, 'post');
        if (release === 'new' && !signal.aborted) await once(signal, 'abort');
      };
      await ctx.step('post', post, choice({ atMostOnce: true }));
    },
    Waiter: ({ key }, ctx) => ctx.waitForSignal('approved', Approved.for(key)),
    Recipient: ({ key }, ctx) => ctx.waitForSignal('delivered', Delivered.for(key)),
    async Caller({ job, options, signal, delivery, key }) {
      if (delivery) return this.scheduler.signal(Delivered, delivery, { key });
      if (signal) return this.scheduler.signal(Approved, signal, { key });
      return this.scheduler.enqueue(jobs[job], {}, options).then(
        ({ id, created }) => ({ id, created }),
        ({ code }) => ({ code }),
      );
    },
    async Failing(_payload, ctx) {
      await note(ctx, 'fail', ctx.idempotencyKey);
      throw new Error(`down on ${release}`);
    },
    async Parent({ childLane }, ctx) {
      const results = [];
      for await (const { result } of await ctx.all('children', jobs.Echo, [{ from: release }], {
        lane: childLane,
      }))
        results.push(result);
      return results;
    },
    async Ordered({ no }, ctx) {
      await note(ctx, `begin ${no}`);
      await note(ctx, `end ${no}`);
    },
    async Relay(_payload, ctx) {
      for (const leg of [0, 1, 2]) {
        const run = ({ idempotencyKey }) =>
          note(ctx, `leg ${leg}`, idempotencyKey).then(() => `${release} ${leg}`);
        await ctx.step(`leg ${leg}`, run, { compensate: (result) => note(ctx, `undo ${result}`) });
        if (leg < 2) await ctx.waitForSignal(`baton ${leg}`, Baton.for(ctx.jobId));
      }
      throw new UnrecoverableError('failed on purpose');
    },
  };
  class Handlers {
    constructor(scheduler) {
      this.scheduler = scheduler;
    }
    failed(_payload, error) {
      return error.message;
    }
  }
  Inject(JobScheduler)(Handlers, undefined, 0);
  OnJobFailure(jobs.Failing, { lane: 'failures' })(Handlers.prototype, 'failed', {
    value: Handlers.prototype.failed,
  });
  for (const [name, handler] of Object.entries(handlers)) {
    const value = function (...given) {
      return handler.apply(this, given);
    };
    Object.defineProperty(Handlers.prototype, name, { value });
    Job(jobs[name])(Handlers.prototype, name, { value });
  }

  const options = {
    nodeId: release,
    lanes: { [release]: {}, [`${release}-unbuffered`]: { bufferSize: 0 } },
    serveLanes: [release, `${release}-unbuffered`, 'failures'],
    heartbeat: { interval: '1s', grace: '4s' },
    poll: { burst: '50ms', min: '50ms', max: '500ms' },
    encryption,
    context: {
      capture: () => tenant.getStore(),
      run: (saved, _ctx, next) => tenant.run(saved, next),
      tenant: 'id',
    },
  };
  return { Handlers, jobs, Baton, tenant, options };
}
