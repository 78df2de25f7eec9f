/**
 * The action buttons of all views, and their confirmation dialog. Every action follows the same steps: a button opens a
 * dialog with the server's preview, the user confirms, and a toast shows the server's result.
 */
import { createContext } from 'preact';
import { useContext, useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type ListedJob, obstacleOf } from '../../lib/admin/operator/obstacles.js';
import { JOB_PRIORITIES } from '../../lib/jobs/definition/priority.js';
import type {
  Action,
  ActionOutcome,
  BulkAction,
  Destination,
  JobActionKind,
} from '../../lib/admin/operator/action.js';
import type { LimitAction, LimitActionText } from '../../lib/admin/operator/limit-action.js';
import type { SignalAction } from '../../lib/admin/operator/signal-action.js';
import type { JobInfo } from '../../lib/client/job-info.js';
import { type Fault, isTemporary, type Json, now, post, refresh } from '../api.js';
import { inLocalTime } from '../local-time.js';
import { filled, instance, type Query, queryText, route } from '../route.js';
import { Shared, useShared } from '../shared.js';
import { Icon } from './icon.js';
import { Messages } from './messages.js';

/** An action in the form that is sent to the server, with its filter values and numbers as strings. */
type ActionRequest =
  | Exclude<Action, BulkAction | LimitAction>
  | LimitActionText
  | ({ readonly kind: JobActionKind; readonly filter: Query } & Destination);

type Sighting = Pick<ActionOutcome, 'seen' | 'asOf'>;

export interface Question {
  readonly action: ActionRequest;
  /** The jobs of the action as the user sees them. See `sightingOf`. */
  readonly sighting?: Sighting | undefined;
  /**
   * Text that the dialog quotes to show what the action applies to, because an id alone means little to the user. An
   * example is the message of an error group.
   */
  readonly about?: string;
  /** Input fields to show in the dialog. The user must fill in at least one field, unless all fields are optional. */
  readonly fields?: readonly {
    name: keyof LimitActionText | keyof SignalAction | keyof Destination;
    label: string;
    hint: string;
    isOptional?: boolean;
    /** If set, the user picks one of these values, and `hint` is the text for no choice. */
    choices?: readonly string[];
  }[];
  readonly onDone?: ((outcome: ActionOutcome) => void) | undefined;
}

const WORDS: Record<Action['kind'], readonly [verb: string, thing: string]> = {
  redrive: ['Redrive', 'job'],
  run_now: ['Run now', 'job'],
  move: ['Move', 'job'],
  pause: ['Pause', 'job'],
  resume: ['Resume', 'job'],
  cancel: ['Cancel', 'job'],
  abandon: ['Abandon', 'job'],
  discard: ['Discard', 'job'],
  fork: ['Fork', 'job'],
  pause_lane: ['Pause', 'lane'],
  resume_lane: ['Resume', 'lane'],
  drain_lane: ['Drain', 'lane'],
  drain_node: ['Drain', 'node'],
  undrain_node: ['Resume', 'node'],
  drain_bucket: ['Drain', 'bucket'],
  pause_schedule: ['Pause', 'schedule'],
  resume_schedule: ['Resume', 'schedule'],
  run_schedule: ['Run now', 'schedule'],
  delete_schedule: ['Delete', 'schedule'],
  pause_limit: ['Pause', 'limit'],
  resume_limit: ['Resume', 'limit'],
  hold_limit: ['Hold', 'limit'],
  set_limit: ['Set', 'limit'],
  clear_limit: ['Clear', 'limit'],
  unblock_limit: ['Unblock', 'waiting jobs'],
  signal: ['Send', 'signal'],
};
/** The actions that cannot be undone. Their confirmation has a warning and a red button. */
const WARNINGS: Partial<Record<Action['kind'], string>> = {
  cancel: 'A canceled job cannot be restored.',
  discard: 'This cannot be undone.',
  delete_schedule: 'A deleted schedule and its canceled jobs cannot be restored.',
  abandon: 'An abandoned job cannot be restored.',
};
export const SIGNAL_FIELDS = [
  { name: 'payload', label: 'Payload (JSON)', hint: 'none', isOptional: true },
] as const;
const MOVE_FIELDS: NonNullable<Question['fields']> = [
  { name: 'toLane', label: 'New lane', hint: 'unchanged' },
  { name: 'toPriority', label: 'New priority', hint: 'unchanged', choices: JOB_PRIORITIES },
];
const TYPING_MS = 250;
const TOAST_MS = 8_000;

export const MayAct = createContext(false);
/** The actions that the guard refuses to a user who may run other actions. */
export const RefusedActions = createContext<readonly Action['kind'][]>([]);
const question = new Shared<Question | undefined>(undefined);
const outcome = new Shared<{ sentence: string; failed?: boolean } | undefined>(undefined);
route.listeners.add(() => question.set(undefined));

/** Returns the actions that apply to at least one of these jobs. */
export function kindsFor(jobs: readonly ListedJob[]): JobActionKind[] {
  return (['redrive', 'run_now', 'move', 'pause', 'resume', 'cancel', 'discard'] as const).filter((kind) =>
    jobs.some((job) => !obstacleOf({ kind }, job, now())),
  );
}

/** Describes jobs as the page shows them, so that an action leaves out those that have changed since. */
export function sightingOf(
  kind: JobActionKind,
  shown: readonly (ListedJob & Pick<Json<JobInfo>, 'id' | 'endedAt'>)[],
): Sighting {
  const jobs = shown.filter((job) => !obstacleOf({ kind }, job, now()));
  const seen: Record<string, string[]> = {};
  for (const { id, status } of jobs) (seen[status] ??= []).push(id);
  const lastEndMs = Math.max(...jobs.map(({ endedAt }) => (endedAt ? Date.parse(endedAt) : 0)));
  return { seen, ...(lastEndMs > 0 && { asOf: new Date(lastEndMs + 1).toISOString() }) };
}

/** A button that opens the confirmation dialog for an action. It is hidden from users who may never run that action. */
export function ActionButton({ label, ...asked }: Question & { label?: string | undefined }) {
  if (!useMayRun()(asked.action.kind)) return null;
  return (
    <button aria-haspopup="dialog" onClick={() => question.set(asked)}>
      {label ?? verbOf(asked.action.kind)}
    </button>
  );
}

/** Returns a function that decides whether to offer an action. The guard may still refuse the action for its target. */
export function useMayRun(): (kind: Action['kind']) => boolean {
  const mayAct = useContext(MayAct);
  const refused = useContext(RefusedActions);
  return (kind) => mayAct && !refused.includes(kind);
}

export function verbOf(kind: Action['kind'], object = ''): string {
  return WORDS[kind][0].replace(/^\w+/, (verb) => `${verb} ${object}`.trim());
}

/** Returns the name of an action with its object, such as "Resume lane". */
export function titleOf(action: ActionRequest): string {
  return verbOf(action.kind, 'filter' in action ? 'jobs' : WORDS[action.kind][1]);
}

export function Confirmations() {
  const asked = useShared(question);
  const toast = useShared(outcome);
  useEffect(() => {
    const timer = toast?.failed ? undefined : setTimeout(() => outcome.set(undefined), TOAST_MS);
    return () => clearTimeout(timer);
  }, [toast]);
  return (
    <>
      {asked && <Confirmation key={asked} {...asked} />}
      <div role="status">
        {toast && (
          <div class={`toast ${toast.failed ? 'red' : 'green'}`}>
            <Icon name={toast.failed ? 'critical' : 'check'} />
            <p>{inLocalTime(toast.sentence)}</p>
            <button class="plain" aria-label="Dismiss" onClick={() => outcome.set(undefined)}>
              <Icon name="close" />
            </button>
          </div>
        )}
      </div>
    </>
  );
}

/**
 * The confirmation dialog. The browser's modal `<dialog>` handles the keyboard: it focuses the first field or the "Go
 * back" button, traps the focus, closes on Escape, and then restores the focus.
 */
function Confirmation({ action: wish, sighting, about, fields: given, onDone }: Question) {
  // The advice of a finding already names the lane.
  const fields = given ?? (wish.kind === 'move' && !('toLane' in wish) ? MOVE_FIELDS : []);
  const dialog = useRef<HTMLDialogElement>(null);
  const [typed, setTyped] = useState<Query>({});
  const [previewed, setPreviewed] = useState<{
    of: Query;
    answer: ActionOutcome & { isRefused?: boolean; hasFailed?: boolean };
  }>();
  const [isBusy, setBusy] = useState(false);
  const confirmButton = useRef<HTMLButtonElement>(null);
  const isEnterPending = useRef(false);
  const action = { ...wish, ...filled(typed) };
  const isBlank = fields.some(({ isOptional }) => !isOptional) && queryText(typed) === '';
  // Ignore a preview of earlier input, so that the user can confirm only the action that the dialog describes.
  const preview = previewed?.of === typed ? previewed.answer : undefined;
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useLayoutEffect(() => {
    if (isBlank) return undefined;
    let isOutdated = false;
    const ask = async (): Promise<void> => {
      const answer = await post<ActionOutcome>('preview', { ...action, ...sighting }).catch(
        (fault: unknown) => ({
          sentence: (fault as Fault).message,
          matched: 0,
          isRefused: (fault as Fault).status === 403 || action.kind === 'fork',
          hasFailed: isTemporary(fault as Fault),
        }),
      );
      if (!isOutdated) setPreviewed({ of: typed, answer });
    };
    const timer = fields.length > 0 ? setTimeout(() => void ask(), TYPING_MS) : void ask();
    return () => {
      isOutdated = true;
      clearTimeout(timer);
    };
  }, [typed]);

  const confirm = async (): Promise<void> => {
    setBusy(true);
    try {
      const done = await post<ActionOutcome>('actions', {
        ...action,
        asOf: preview?.asOf,
        seen: preview?.seen,
        counted: preview?.counted,
      });
      outcome.set(done);
      onDone?.(done);
    } catch (fault) {
      const { status, message } = fault as Fault;
      outcome.set({
        sentence: status ? message : `${message} Check the Activity page to see whether the action ran.`,
        failed: true,
      });
    }
    dialog.current?.close();
    refresh();
  };
  const leavesOutAll =
    'filter' in action && preview?.seen && Object.keys(preview.seen).every((key) => key === 'outdated');
  const mayConfirm = !!preview && (preview.matched !== 0 || !!preview.estimated) && !leavesOutAll && !isBusy;
  // Enter confirms only a preview that is shown. If the preview is still loading, the button gets the focus when it has loaded.
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== 'Enter' || event.isComposing || event.repeat) return;
    event.preventDefault();
    if (mayConfirm) void confirm();
    else if (preview?.hasFailed) setTyped({ ...typed });
    else isEnterPending.current = !isBlank;
  };
  useLayoutEffect(() => {
    if (isEnterPending.current && mayConfirm) confirmButton.current?.focus();
    if (preview) isEnterPending.current = false;
  }, [preview]);
  const title = titleOf(action);
  const isOutdatedJob = !('filter' in action) && preview?.superseded;
  const warning = isOutdatedJob ? 'This runs an outdated payload.' : WARNINGS[action.kind];
  return (
    <dialog
      ref={dialog}
      aria-labelledby="question"
      aria-describedby="preview"
      onClose={() => question.set(undefined)}
    >
      <h2 id="question">{title}?</h2>
      {instance && <p>Instance: {instance}</p>}
      {about && <blockquote>{about}</blockquote>}
      {fields.length > 0 && (
        <div class="filters" onKeyDown={onKeyDown}>
          {fields.map(({ name, label, hint, choices }) => (
            <label key={name}>
              {label}
              {choices ? (
                <select
                  value={typed[name] ?? ''}
                  onChange={({ currentTarget }) => setTyped({ ...typed, [name]: currentTarget.value })}
                >
                  <option value="">{hint}</option>
                  {choices.map((choice) => (
                    <option key={choice}>{choice}</option>
                  ))}
                </select>
              ) : (
                <input
                  placeholder={hint}
                  autocomplete="off"
                  autocapitalize="off"
                  value={typed[name] ?? ''}
                  onInput={({ currentTarget }) => setTyped({ ...typed, [name]: currentTarget.value })}
                />
              )}
            </label>
          ))}
        </div>
      )}
      <p
        id="preview"
        class={preview?.isRefused || preview?.hasFailed ? 'notice red' : undefined}
        aria-live="polite"
      >
        {(preview && inLocalTime(preview.sentence)) ??
          (isBlank ? 'Enter a value to see a preview.' : 'Loading the preview…')}
      </p>
      <Messages messages={preview?.messages} total={preview?.matched} />
      {warning && !preview?.isRefused && <p class="red toned">{warning}</p>}
      <div class="row">
        <button onClick={() => dialog.current?.close()}>
          {isBusy ? 'Continue in background' : 'Go back'}
        </button>
        {preview?.hasFailed && <button onClick={() => setTyped({ ...typed })}>Retry preview</button>}
        <button
          ref={confirmButton}
          class={warning ? 'solid danger' : 'solid'}
          disabled={!mayConfirm}
          onClick={() => void confirm()}
        >
          {isBusy ? 'Working…' : title}
        </button>
      </div>
    </dialog>
  );
}
