/**
 * Shows advice on how to fix a problem. The advice is written for the command line, so each command in it is replaced:
 * by a button if the command changes something, and by a link if it only shows something. A command stays as it is if
 * the dashboard has no equivalent, or if the user may not run that action.
 */
import type { VNode } from 'preact';
import { parseFixCommand } from '../../lib/admin/operator/fix-commands.js';
import { actionFor, linkFor } from '../../lib/admin/operator/fix-controls.js';
import { linkTo } from '../route.js';
import { ActionButton, type Question, SIGNAL_FIELDS, titleOf, useMayRun, verbOf } from './actions.js';

const NUMBER_FIELDS = [
  { name: 'concurrency', label: 'Concurrency', hint: 'such as 20' },
  { name: 'rate', label: 'Rate', hint: 'such as 100/1m' },
] as const;

/**
 * Do not use this for text that quotes an error, because a command in the error would become a button.
 * A button hides the id in its command. So a button for the job `parentId` says that it acts on the parent.
 */
export function FixAdvice({ text, parentId }: { text: string; parentId?: string | undefined }) {
  const mayRun = useMayRun();
  // The parts at odd positions are the ones between backticks.
  const parts = text.split(/`([^`]+)`/);
  const controls = parts.map((part, index) => (index % 2 ? controlFor(part, mayRun, parentId) : undefined));
  return (
    <>
      {parts.map((part, index) => {
        if (index % 2) return controls[index]?.element ?? <code>{part}</code>;
        const verb = controls[index + 1]?.verb;
        return verb ? part.replace(/\brun $/, `${verb} `).replace(/\bRun $/, `${capitalize(verb)} `) : part;
      })}
    </>
  );
}

/** Returns the button or link that replaces a command, and the verb that replaces the word "run" before it. */
function controlFor(
  code: string,
  mayRun: ReturnType<typeof useMayRun>,
  parentId: string | undefined,
): { element: VNode; verb: string } | undefined {
  const command = parseFixCommand(code);
  if (!command) return undefined;
  const link = linkFor(command);
  if (link) {
    const element = (
      <a class="link" href={linkTo(link.view, link.query)}>
        {link.text}
      </a>
    );
    return { element, verb: 'open' };
  }
  const action = actionFor(command);
  if (!action || !mayRun(action.kind)) return undefined;
  const fields = [...NUMBER_FIELDS, ...SIGNAL_FIELDS].filter(({ name }) => name in action);
  const question = { action, fields };
  return { element: <ActionButton label={labelOf(question, parentId)} {...question} />, verb: 'use' };
}

function capitalize(word: string): string {
  return word.charAt(0).toUpperCase() + word.slice(1);
}

/** The same advice can offer an action for a whole limit and for one of its keys, so the labels must differ. */
function labelOf({ action }: Question, parentId: string | undefined): string {
  if (parentId && 'id' in action && action.id === parentId) return verbOf(action.kind, 'parent job');
  if (!('limit' in action) || action.kind === 'unblock_limit' || !(action.key ?? action.tenant))
    return titleOf(action);
  return `${titleOf(action)} for this ${action.key ? 'key' : 'tenant'}`;
}
