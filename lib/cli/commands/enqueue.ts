/**
 * The command `enqueue`, which execute.ts registers. The command line has no job definitions, so the live nodes say which
 * names exist, and which lane, priority and version a job gets. The command must never guess those without `--yes`.
 */
import { timeAt } from '../../admin/operator/filter-text.js';
import { Operator } from '../../admin/operator/operator.js';
import { JobScheduler } from '../../client/job-scheduler.js';
import { versionOn } from '../../diagnosis/nodes.js';
import { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import { describeError } from '../../errors/describe-error.js';
import { showValue } from '../../errors/wording.js';
import { makeDefinition } from '../../jobs/definition/define-job.js';
import type { EnqueueNamedOptions } from '../../jobs/definition/enqueue-options.js';
import { JOB_LIMITS, JOB_RULES } from '../../jobs/rules/job-rules.js';
import { priorityOf } from '../../jobs/definition/priority.js';
import { RECURRING_SUFFIX } from '../../jobs/definition/recurrence.js';
import { RESOLVED_OPTIONS } from '../../nest/ports.js';
import type { ResolvedOptions } from '../../nest/resolve-options.js';
import type { NodeFacts } from '../../store/operations/reason-store.js';
import { splitList } from '../../support/input/list-text.js';
import { accept, type Input } from '../../support/input/reader.js';
import type { Command } from '../command.js';
import { loadEnqueueOptions } from '../config-file.js';
import { Failure } from '../failure.js';
import { failureOf } from '../failure-of.js';
import { type Arguments, type FlagName, formatFlag } from '../flags.js';
import { refusePadded } from '../padded-values.js';
import { readPayloadText } from '../payload.js';
import { SYNTAX } from '../syntax.js';
import { notFoundMessage } from '../text.js';
import { ACTION_APP_OPTIONS } from './actions.js';

const ADD_YES = 'To enqueue the job anyway, add --yes.';
const RAISE_LIMIT = 'If your app allows more, export its option "limits" from your --config file.';

export const enqueue: Command = {
  needsOneMember: 'The job belongs on the member that pick() returns for its key in your app.',
  async run(call) {
    const { words, flags, session, throwUsageError: misused } = call;
    const name = words[0] || misused(SYNTAX.enqueue.missingWord);
    if (name.endsWith(RECURRING_SUFFIX))
      misused('This job belongs to a schedule. Use the command "trigger".');
    if (flags.has('delay') && flags.has('runAt')) misused('--delay cannot be combined with --run-at.');
    const given = {
      delay: flags.read('delay', (input) => accept.duration(input.with(flags.text('delay')))),
      runAt: flags.read('runAt', readRunAt),
      idempotencyKey: flags.text('idempotencyKey'),
      businessKey: flags.text('businessKey'),
      onConflict: flags.read('onConflict', accept.oneOf(['reject', 'replace', 'interrupt'])),
      orderKey: flags.text('orderKey'),
      tags: flags.texts('tag').flatMap(splitList),
    };
    const configured = await loadEnqueueOptions(flags.text('config'), session.instance);
    const reader = await session.readingApp({ ...ACTION_APP_OPTIONS, module: configured });
    const resolved = reader.get<ResolvedOptions>(RESOLVED_OPTIONS);
    const text = await readPayloadText(call, resolved.engine.limits.payloadBytes, RAISE_LIMIT);
    const payload: unknown = text === undefined ? undefined : JSON.parse(text);
    const nodes = await reader.get(Operator).liveNodes();
    const isUnknown = !flags.has('yes') && !nodes.some(({ handlers }) => handlers.includes(name));
    if (
      isUnknown &&
      (await reader
        .get(RecurringScheduler)
        .get(name)
        .catch(() => undefined))
    )
      throw new Failure(
        'refused',
        `${showValue(name)} is a schedule. Run: ${session.suggest('trigger', name)}`,
        ADD_YES,
      );
    for (const field of ['tenant', 'businessKey'] as const) {
      const value = flags.text(field);
      await refusePadded(
        call,
        [value],
        async () => (await reader.get(JobScheduler).count({ [field]: value })) > 0,
      );
    }
    // No filter finds the jobs of these keys.
    await refusePadded(call, [given.idempotencyKey, given.orderKey]);
    const { hints, tenantField, ...settings } = settingsOf(name, flags, nodes, resolved);
    const context = tenantField === undefined ? undefined : { ...NO_CONTEXT, tenant: tenantField };
    // The remaining overrides need the real definition.
    const module = { ...configured, context, overrides: undefined };
    const app = await session.app({ ...ACTION_APP_OPTIONS, module });
    const options = { ...given, ...settings } as EnqueueNamedOptions<never>;
    const by = { actor: await session.actor(), via: 'cli' } as const;
    const job = { name, payload, options, tenant: tenantOf(flags) };
    const json = await app.get(Operator).enqueue(job, by).catch(explainHeldKey);
    hints.push(`To see the job, run: ${session.suggest('explain', json.jobId)}`);
    return { json, lines: [json.sentence], hints };
  },
};

const NO_CONTEXT = { capture: () => undefined, run: <T>(_: unknown, __: unknown, next: () => T) => next() };

/** Returns what the job's definition would supply. A flag comes first, then the `overrides`, and then the live nodes. */
function settingsOf(name: string, flags: Arguments, live: readonly NodeFacts[], options: ResolvedOptions) {
  const job = `the job ${showValue(name)}`;
  const hints: string[] = [];
  const requireYes = (problem: string): void => {
    if (!flags.has('yes')) throw new Failure('refused', problem, ADD_YES);
    hints.push(problem);
  };
  const nodes = live.filter(({ handlers }) => handlers.includes(name));
  const names = live.flatMap(({ handlers }) => handlers);
  if (nodes.length === 0) requireYes(notFoundMessage('live node with a handler for', name, names));
  const override = options.overrides.jobs.byJob.get(name);
  const known = nodes
    .map(({ profile, handlers }) => profile?.placements?.[handlers.indexOf(name)])
    .filter((placement) => placement !== undefined);
  const agreed = <T>(flag: FlagName, reported: readonly T[], fallback: T): T => {
    const [first, other] = new Set(reported);
    const pass = `Pass ${formatFlag(flag)}`;
    const both = `${showValue(first)} or ${showValue(other)}`;
    if (other !== undefined)
      throw new Failure('refused', `The live nodes disagree on ${job}. ${pass} ${both}.`);
    if (first !== undefined) return first;
    if (fallback === undefined) throw new Failure('refused', `No live node has tenants for ${job}. ${pass}.`);
    requireYes(`No live node describes ${job}. ${pass} unless ${showValue(fallback)} is right.`);
    return fallback;
  };
  const [lanes, priorities] = [known.map(([lane]) => lane), known.map(([, rank]) => priorityOf(rank))];
  const defaults = makeDefinition(name, {});
  const versions = nodes.map((node) => versionOn(node, name)).filter(Number.isFinite);
  const typedVersion = flags.read('payloadVersion', accept.integer(1, JOB_LIMITS.version));
  const version = typedVersion ?? agreed('payloadVersion', versions, 1);
  const lane = flags.text('lane') ?? override?.lane ?? agreed('lane', lanes, defaults.lane);
  const priority =
    flags.read('priority', JOB_RULES.priority) ??
    override?.priority ??
    agreed('priority', priorities, defaults.priority);
  if (
    nodes.length > 0 &&
    !nodes.some((node) => node.lanes.includes(lane) && versionOn(node, name) >= version)
  )
    requireYes(`No live node runs ${job} with version ${version} in the lane ${showValue(lane)}.`);
  if (!flags.has('tenant') && known.some(([, , perTenant]) => perTenant))
    throw new Failure('refused', `Add --tenant ID, because ${job} or one of its limits is perTenant.`);
  const fields = nodes.flatMap(({ profile }) => profile?.tenantField ?? []);
  const typedField = flags.text('tenantField');
  if (typedField !== undefined && known.length > 0 && !fields.includes(typedField)) {
    const actual = fields.length > 0 ? `context.tenant ${showValue(fields[0])}` : 'no context.tenant';
    const problem = `--tenant-field is ${showValue(typedField)}, but the live nodes have ${actual}.`;
    throw new Failure('refused', `${problem} Remove the flag.`);
  }
  const tenantField = flags.has('tenant')
    ? (typedField ?? agreed('tenantField', fields, undefined))
    : fields[0];
  // Without a version, the worker finds out which format the payload has.
  const isVersionKnown = typedVersion !== undefined || versions.length > 0;
  return { lane, priority, version: isVersionKnown ? version : undefined, tenantField, hints };
}

/** The handler's context gets the tenant as a number or as a string, and an app may compare that value with `===`. */
function tenantOf(flags: Arguments): string | number | undefined {
  const text = flags.text('tenant');
  const number = Number(text);
  return Number.isSafeInteger(number) && String(number) === text
    ? number
    : text?.replace(/^"(-?\d+)"$/, '$1');
}

function explainHeldKey(error: unknown): never {
  if (!describeError(error).code?.endsWith('_KEY_HELD')) throw error;
  throw new Failure('refused', 'No job was created.', ...failureOf(error).lines);
}

/** Rejects a duration, which `timeAt` would read as a time in the past. */
function readRunAt(input: Input): Date {
  const allowed = 'a time such as 2026-11-30T14:00 (UTC). For a duration, use --delay.';
  return /^\d{4}-/.test(String(input.value)) ? timeAt(0, allowed)(input) : input.refuse(allowed);
}
