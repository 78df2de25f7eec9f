/** `@Job` and `@OnJobFailure`. They check their arguments and leave a mark for discovery. */
import { isPlainObject, readInput, type RulesFor } from '../../support/input/reader.js';
import { definitionRefusal, makeDefinition } from '../../jobs/define-job.js';
import type { JobDecorator, JobDefinition, JobPolicy, OfferedContext } from '../../jobs/job-definition.js';
import {
  failureDefinition,
  type JobFailureDecorator,
  type JobFailurePolicy,
} from '../../jobs/job-failure.js';
import { type JobOptions, readTransactional, type Transactional } from '../../jobs/transactional.js';
import { type JobMark, markMethod } from './marks.js';

/**
 * Makes a provider's method the handler of a job.
 *
 * The method gets the payload (what the definition's schema made of it) and a {@link JobContext}; what it returns is the
 * job's result (of an Observable, the last value). It is called directly: guards and interceptors of the app apply only with the module option `enhancers`,
 * pipes and filters never. The instance is the provider's own, or one per execution when the provider is request-scoped
 * (`REQUEST` is then the job's context).
 *
 * Fails at boot with the class and method named: two handlers for one job, a transient provider, a decorator above this
 * one that replaces the method, an override without it.
 *
 * @param definition - what `defineJob` returned. Everything about the job is said there.
 * @param options - what concerns the node that runs it: `transactional`.
 * @throws InvalidJobDefinitionError when an option is unknown or cannot be right.
 *
 * @example
 * ```ts
 * @Injectable()
 * export class InvoiceJobs {
 *   @Job(SendInvoice)
 *   async send({ orderId }: PayloadOf<typeof SendInvoice>, ctx: JobContext) {
 *     await this.mailer.send(orderId, { signal: ctx.signal });
 *   }
 * }
 * ```
 */
export function Job<In, Out, Result, T extends Transactional | undefined = undefined>(
  definition: JobDefinition<In, Out, Result>,
  options?: JobOptions<T>,
): JobDecorator<Out, Result, OfferedContext<T, Out>>;
/**
 * Defines the job in place, for jobs that the same process enqueues and runs. Others reach it by
 * `scheduler.enqueueNamed(name, payload)`.
 *
 * @param name - unique among all jobs of the database.
 * @param policy - as `defineJob` takes it, with the options of the form above.
 * @throws InvalidJobDefinitionError when the name or the policy cannot be right.
 */
export function Job<T extends Transactional | undefined = undefined>(
  name: string,
  policy?: JobPolicy & JobOptions<T>,
): JobDecorator<never, unknown, OfferedContext<T, never>>;
export function Job(
  definitionOrName: JobDefinition | string,
  options?: object,
): JobDecorator<never, unknown, never> {
  const { definition, transactional } =
    typeof definitionOrName === 'string'
      ? inPlace(definitionOrName, options)
      : { definition: definitionOrName, transactional: optionsOf(definitionOrName, options) };
  return (target, key, descriptor) => {
    markMethod('@Job', definition, { target, key, descriptor }, () => ({ definition, transactional }));
  };
}

function inPlace(name: string, given: unknown): Pick<JobMark, 'definition' | 'transactional'> {
  if (!isPlainObject(given)) return { definition: makeDefinition(name, given) };
  return readInput(given, 'policy', definitionRefusal(name), (input) => {
    const { transactional, ...policy } = { ...given };
    return {
      transactional: transactional === undefined ? undefined : readTransactional(input.at('transactional')),
      definition: makeDefinition(name, policy),
    };
  });
}

/** What is no definition is refused on the method, by its name. */
function optionsOf(definition: Partial<JobDefinition> | undefined, given: unknown): JobMark['transactional'] {
  const refusal = definitionRefusal(typeof definition?.name === 'string' ? definition.name : '@Job');
  const rules = { transactional: readTransactional } satisfies RulesFor<JobOptions>;
  return readInput(given, 'options', refusal, (input) =>
    input.orEmpty().fields(rules, {
      allowed: '{ transactional }',
      refuseUndefined: 'unknown keys',
      onUnknown: (stray) =>
        stray.refuse('only transactional beside a definition; say everything about the job in defineJob'),
    }),
  ).transactional;
}

/**
 * Makes a provider's method the one that is told when a job fails for good: its retries are used up, it threw an
 * `UnrecoverableError`, or its crash budget is spent. Not for a job that was canceled.
 *
 * The method gets the payload, a `JobFailedError` that names the failed job, and the context of its own execution. It is a
 * durable job itself, `<name>#failed`, inserted by the statement that moves the failed job to the dead letter: it runs on any
 * node that has the method, at least once, and is retried by the policy given here. When it fails for good in its turn,
 * nobody is told but the log.
 *
 * The node that has it need not have the handler of the job. Discovery has the rules of {@link Job}: at boot it names two
 * methods for one definition, transient providers, overrides without the decorator.
 *
 * @param definition - what `defineJob` returned.
 * @param policy - of the failure job itself.
 * @throws InvalidJobDefinitionError when the policy cannot be right.
 *
 * @example
 * ```ts
 * @Injectable()
 * export class InvoiceFailures {
 *   @OnJobFailure(SendInvoice, { maxRetries: 10 })
 *   async tell({ orderId }: PayloadOf<typeof SendInvoice>, error: JobFailedError) {
 *     await this.orders.flag(orderId, error.message);
 *   }
 * }
 * ```
 */
export function OnJobFailure<In, Out, Result>(
  definition: JobDefinition<In, Out, Result>,
  policy: JobFailurePolicy = {},
): JobFailureDecorator<Out> {
  return (target, key, descriptor) => {
    markMethod('@OnJobFailure', definition, { target, key, descriptor }, () => ({
      definition: failureDefinition(definition, policy),
      failureOf: definition,
    }));
  };
}
