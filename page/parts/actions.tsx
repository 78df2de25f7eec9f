/** Every action goes one way: a button, the server's preview in a dialog, a confirmation, and the server's word on what was done. */
import { createContext } from 'preact';
import { useContext, useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { ACTS_ON } from '../../lib/jobs/job-status.js';
import type { Action, ActionOutcome, BulkAction, JobActionKind } from '../../lib/admin/operator/action.js';
import type { LimitAction, LimitActionText } from '../../lib/admin/operator/limit-action.js';
import type { SignalAction } from '../../lib/admin/operator/signal-action.js';
import type { JobInfo } from '../../lib/client/job-info.js';
import { type Fault, type Json, post, refresh } from '../api.js';
import { inLocalTime } from '../local-time.js';
import { filled, type Query, queryText, route } from '../route.js';
import { Shared, useShared } from '../shared.js';
import { Icon } from './icon.js';

/** An action as it is sent: its filter and its numbers are text. */
type Wish =
  | Exclude<Action, BulkAction | LimitAction>
  | LimitActionText
  | { readonly kind: JobActionKind; readonly filter: Query };

interface Question {
  readonly action: Wish;
  /** Quoted in the dialog, where the action itself has only an id for it. */
  readonly about?: string;
  /** Parts of the action that are typed in the dialog; at least one of them, unless all are optional. */
  readonly fields?: readonly {
    name: keyof LimitActionText | keyof SignalAction;
    label: string;
    hint: string;
    isOptional?: boolean;
  }[];
  readonly onDone?: (() => void) | undefined;
}

const WORDS: Record<Action['kind'], readonly [verb: string, thing: string]> = {
  redrive: ['Redrive', 'job'],
  run_now: ['Run now', 'job'],
  pause: ['Pause', 'job'],
  resume: ['Resume', 'job'],
  cancel: ['Cancel', 'job'],
  abandon: ['Abandon', 'job'],
  pause_lane: ['Pause', 'lane'],
  resume_lane: ['Resume', 'lane'],
  drain_lane: ['Drain', 'lane'],
  drain_node: ['Drain', 'node'],
  undrain_node: ['Resume', 'node'],
  drain_bucket: ['Drain', 'bucket'],
  pause_schedule: ['Pause', 'schedule'],
  resume_schedule: ['Resume', 'schedule'],
  run_schedule: ['Run now', 'schedule'],
  pause_limit: ['Pause', 'limit'],
  resume_limit: ['Resume', 'limit'],
  hold_limit: ['Hold', 'limit'],
  set_limit: ['Set', 'limit'],
  clear_limit: ['Clear', 'limit'],
  unblock_limit: ['Unblock', 'line'],
  signal: ['Send', 'signal'],
};
const TYPING_MS = 250;
const TOAST_MS = 8_000;

export const MayAct = createContext(false);
const question = new Shared<Question | undefined>(undefined);
const outcome = new Shared<{ sentence: string; failed?: boolean } | undefined>(undefined);
route.listeners.add(() => question.set(undefined));

/** What can be done to at least one of these jobs. */
export function kindsFor(
  jobs: readonly Pick<Json<JobInfo>, 'status' | 'pauseRequested' | 'undoing' | 'waitingFor'>[],
): JobActionKind[] {
  return (['redrive', 'run_now', 'pause', 'resume', 'cancel'] as const).filter((kind) => {
    const statuses: readonly string[] = ACTS_ON[kind === 'run_now' ? 'reschedule' : kind];
    return jobs.some(
      ({ status, pauseRequested, undoing, waitingFor }) =>
        statuses.includes(status) &&
        !(kind === 'cancel' && undoing) &&
        // It would only come to its wait again.
        !(
          kind === 'run_now' &&
          waitingFor?.reason === 'step' &&
          !waitingFor.waits.some(({ retry }) => retry)
        ) &&
        !(status === 'running' && kind === (pauseRequested ? 'pause' : 'resume')),
    );
  });
}

/** Nothing, for those who may only read. */
export function Act({ label, ...asked }: Question & { label?: string | undefined }) {
  if (!useContext(MayAct)) return null;
  return (
    <button aria-haspopup="dialog" onClick={() => question.set(asked)}>
      {label ?? verbOf(asked.action.kind)}
    </button>
  );
}

export function verbOf(kind: Action['kind'], object = ''): string {
  return WORDS[kind][0].replace(/^\w+/, (verb) => `${verb} ${object}`.trim());
}

export function Confirmations() {
  const asked = useShared(question);
  const told = useShared(outcome);
  useEffect(() => {
    const timer = told?.failed ? undefined : setTimeout(() => outcome.set(undefined), TOAST_MS);
    return () => clearTimeout(timer);
  }, [told]);
  return (
    <>
      {asked && <Confirmation key={asked} {...asked} />}
      <div role="status">
        {told && (
          <div class={`toast ${told.failed ? 'red' : 'green'}`}>
            <Icon name={told.failed ? 'critical' : 'check'} />
            <p>{inLocalTime(told.sentence)}</p>
            <button class="plain" aria-label="Dismiss" onClick={() => outcome.set(undefined)}>
              <Icon name="close" />
            </button>
          </div>
        )}
      </div>
    </>
  );
}

/** The browser's modal dialog holds the focus, begins at a field or the harmless button, closes on Escape, and gives the focus back. */
function Confirmation({ action: wish, about, fields = [], onDone }: Question) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [typed, setTyped] = useState<Query>({});
  const [previewed, setPreviewed] = useState<{ of: Query; answer: ActionOutcome }>();
  const [isBusy, setBusy] = useState(false);
  const action = { ...wish, ...filled(typed) };
  const isBlank = fields.some(({ isOptional }) => !isOptional) && queryText(typed) === '';
  // Only what the person reads can be confirmed: never the preview of what was typed before.
  const preview = previewed?.of === typed ? previewed.answer : undefined;
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useLayoutEffect(() => {
    if (isBlank) return undefined;
    let isOutdated = false;
    const ask = async (): Promise<void> => {
      const answer = await post<ActionOutcome>('preview', action).catch((fault: unknown) => ({
        sentence: (fault as Fault).message,
        matched: 0,
      }));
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
      outcome.set(await post<ActionOutcome>('actions', { ...action, asOf: preview?.asOf }));
      onDone?.();
    } catch (fault) {
      const { status, message } = fault as Fault;
      outcome.set({
        sentence: status ? message : `${message} See Activity for whether it was done.`,
        failed: true,
      });
    }
    dialog.current?.close();
    refresh();
  };
  const title = verbOf(action.kind, 'filter' in action ? 'jobs' : WORDS[action.kind][1]);
  const isFinal = action.kind === 'cancel';
  return (
    <dialog
      ref={dialog}
      aria-labelledby="question"
      aria-describedby="preview"
      onClose={() => question.set(undefined)}
    >
      <h2 id="question">{title}?</h2>
      {about && <blockquote>{about}</blockquote>}
      {fields.length > 0 && (
        <div class="filters">
          {fields.map(({ name, label, hint }) => (
            <label key={name}>
              {label}
              <input
                placeholder={hint}
                autocomplete="off"
                autocapitalize="off"
                value={typed[name] ?? ''}
                onInput={({ currentTarget }) => setTyped({ ...typed, [name]: currentTarget.value })}
              />
            </label>
          ))}
        </div>
      )}
      <p id="preview" aria-live="polite">
        {(preview && inLocalTime(preview.sentence)) ??
          (isBlank ? 'Type a value to see what it would do.' : 'Checking what this would do…')}
      </p>
      {isFinal && <p>A canceled job cannot be brought back.</p>}
      <div class="row">
        <button onClick={() => dialog.current?.close()}>
          {isBusy ? 'Continue in background' : 'Go back'}
        </button>
        <button
          class={isFinal ? 'solid danger' : 'solid'}
          disabled={!preview || (preview.matched === 0 && !preview.estimated) || isBusy}
          onClick={() => void confirm()}
        >
          {isBusy ? 'Working…' : title}
        </button>
      </div>
    </dialog>
  );
}
