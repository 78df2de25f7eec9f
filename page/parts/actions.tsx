/** Every action goes one way: a button, the server's preview in a dialog, a confirmation, and the server's word on what was done. */
import { createContext } from 'preact';
import { useContext, useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { ACTS_ON } from '../../lib/jobs/job-status.js';
import type { Action, ActionOutcome, BulkAction, JobActionKind } from '../../lib/operator/action.js';
import { type Fault, post, refresh } from '../api.js';
import { type Query, route } from '../route.js';
import { Shared, useShared } from '../shared.js';
import { Icon } from './icon.js';

/** An action as it is sent: its filter is text. */
type Wish = Exclude<Action, BulkAction> | { readonly kind: JobActionKind; readonly filter: Query };

interface Question {
  readonly action: Wish;
  /** Quoted in the dialog, where the action itself has only an id for it. */
  readonly about?: string;
  readonly onDone?: (() => void) | undefined;
}

const WORDS: Record<Action['kind'], readonly [verb: string, thing: string]> = {
  redrive: ['Redrive', 'job'],
  run_now: ['Run now', 'job'],
  pause: ['Pause', 'job'],
  resume: ['Resume', 'job'],
  cancel: ['Cancel', 'job'],
  pause_lane: ['Pause', 'lane'],
  resume_lane: ['Resume', 'lane'],
  drain_lane: ['Drain', 'lane'],
  drain_node: ['Drain', 'node'],
  undrain_node: ['Resume', 'node'],
  drain_bucket: ['Drain', 'bucket'],
  pause_schedule: ['Pause', 'schedule'],
  resume_schedule: ['Resume', 'schedule'],
  run_schedule: ['Run now', 'schedule'],
};
const TOAST_MS = 8_000;

export const MayAct = createContext(false);
const question = new Shared<Question | undefined>(undefined);
const outcome = new Shared<{ sentence: string; failed?: boolean } | undefined>(undefined);
route.listeners.add(() => question.set(undefined));

/** What can be done to at least one of these jobs. */
export function kindsFor(jobs: readonly { status: string; pauseRequested?: boolean }[]): JobActionKind[] {
  return (['redrive', 'run_now', 'pause', 'resume', 'cancel'] as const).filter((kind) => {
    const statuses: readonly string[] = ACTS_ON[kind === 'run_now' ? 'reschedule' : kind];
    return jobs.some(
      ({ status, pauseRequested }) =>
        statuses.includes(status) &&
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
            <p>{told.sentence}</p>
            <button class="plain" aria-label="Dismiss" onClick={() => outcome.set(undefined)}>
              <Icon name="close" />
            </button>
          </div>
        )}
      </div>
    </>
  );
}

/** The browser's modal dialog holds the focus, begins at the harmless button, closes on Escape, and gives the focus back. */
function Confirmation({ action, about, onDone }: Question) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [preview, setPreview] = useState<ActionOutcome>();
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => {
    dialog.current?.showModal();
    post<ActionOutcome>('preview', action).then(setPreview, (fault: unknown) =>
      setPreview({ sentence: (fault as Fault).message, matched: 0 }),
    );
  }, [action]);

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
      <p id="preview" aria-live="polite">
        {preview?.sentence ?? 'Checking what this would do…'}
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
