/**
 * Keeps the replay of a workflow from repeating an action, such as `scheduler.cancel` or `recurring.create`. A repeated
 * action would hit jobs that were enqueued in the meantime, or revert what an operator has changed. The public services
 * wrap their writing methods with `recordActions`.
 */
import { propertyOf } from '../errors/describe-error.js';
import { recorderOfCaller, withoutRecording } from '../jobs/current-job.js';
import type { CallIdentity, CallNote } from '../jobs/replayable-call.js';
import { hashOfTexts } from '../jobs/values/payload-hash.js';
import { hasMethods } from '../support/input/shapes.js';

interface ActionNote extends CallNote {
  /** The answer as JSON text. Absent for undefined. */
  readonly answer?: string | undefined;
}

export interface ActionRules<Service> {
  /** The service as the manual calls it, such as `scheduler`. This name is stored. */
  readonly label: string;
  /** Returns the tenant to which the service is bound. */
  tenantOf?(service: Service): string | undefined;
  /** For methods that can join a transaction, returns true if the calling code has one open. */
  inTransaction?(service: Service): boolean;
  /** Returns the id of the job that the action has created, which shows a replay that a transaction was committed. */
  createdJobOf?(answer: unknown): string | undefined;
  /** Turns the JSON form of an answer back into that answer. */
  revive?(service: Service, stored: unknown): unknown;
}

/** JSON has no dates, so a date is stored as an object with this key. */
const DATE_KEY = '@date';

/** Wraps the methods, so that a replay gets their recorded answers. Outside a workflow, they work as before. */
export function recordActions<Service extends object>(
  prototype: Service,
  names: readonly (keyof Service & string)[],
  rules: ActionRules<Service>,
): void {
  for (const name of names) {
    const method = prototype[name] as (...args: unknown[]) => Promise<unknown>;
    const apply = (_: unknown, service: Service, args: unknown[]): Promise<unknown> => {
      const recorder = recorderOfCaller();
      const call = recorder && describeCall(name, args, service, rules);
      if (!recorder || !call) return method.apply(service, args);
      return recorder.makeOnce<unknown, ActionNote>({
        identity: call.identity,
        run: async (keep) => {
          const answer = await withoutRecording(() => method.apply(service, args));
          const note = { answer: JSON.stringify(answer, withMarkedDates) };
          const id = rules.createdJobOf?.(answer);
          keep?.(!call.isJoining ? note : id === undefined ? undefined : { ...note, id, needsCommit: true });
          return answer;
        },
        answerOf: ({ answer }) => {
          const stored: unknown = answer === undefined ? undefined : JSON.parse(answer, withDates);
          return rules.revive ? rules.revive(service, stored) : stored;
        },
      });
    };
    Object.assign(prototype, { [name]: new Proxy(method, { apply }) });
  }
}

/**
 * Returns undefined if the call must not be recorded. A preview changes nothing. For an action in
 * a transaction, only a job that the action has created lets a replay tell a commit from a rollback.
 */
function describeCall<Service>(
  method: string,
  args: readonly unknown[],
  service: Service,
  rules: ActionRules<Service>,
): { readonly identity: CallIdentity; readonly isJoining: boolean } | undefined {
  try {
    const options = args.length > 1 ? args.at(-1) : undefined;
    if (propertyOf(options, 'preview') === true) return undefined;
    const passed = propertyOf(options, 'transaction');
    const isJoining = Boolean(passed ?? rules.inTransaction?.(service));
    if (isJoining && !rules.createdJobOf) return undefined;
    const identity = {
      kind: `${rules.label}.${method}`,
      name: targetName(args[0]),
      keys: '',
      tenant: rules.tenantOf?.(service) ?? null,
      inputs: [textOf(passed ? args.with(-1, { ...(options as object), transaction: undefined }) : args)],
      isSafeToRepeat: true,
    };
    return { identity, isJoining };
  } catch {
    // The method itself reports an invalid argument.
    return undefined;
  }
}

/** Leaves out the schemas of definitions, which can be large or circular. */
function textOf(argument: unknown): string {
  const withoutSchema = (key: string, value: unknown): unknown =>
    key === 'schema' && propertyOf(value, '~standard') !== undefined ? undefined : value;
  return JSON.stringify([argument], withoutSchema);
}

/** An action on another id, limit or filter is another action. Only the times in a filter may differ in a replay. */
function targetName(target: unknown): string {
  if (typeof target !== 'object') return textOf(target);
  const timeless = { ...target, created: undefined, scheduled: undefined, ended: undefined };
  return hashOfTexts([textOf(propertyOf(target, 'id') ?? timeless)]);
}

function withMarkedDates(this: Record<string, unknown>, key: string, value: unknown): unknown {
  return hasMethods(this[key], 'getTime', 'toISOString') ? { [DATE_KEY]: value } : value;
}

function withDates(_: string, value: unknown): unknown {
  const date = propertyOf(value, DATE_KEY);
  return typeof date === 'string' ? new Date(date) : value;
}
