/**
 * Shows advice on how to fix a problem. The advice is written for the command line, so each command in it is replaced:
 * by a button if the command changes something, and by a link if it only shows something. A command stays as it is if
 * the dashboard has no equivalent, or if the user may not run that action.
 */
import type { VNode } from 'preact';
import type { JobActionKind } from '../../lib/admin/operator/action.js';
import { type FixCommand, parseFixCommand } from '../../lib/admin/operator/fix-commands.js';
import { isUuid } from '../../lib/support/input/values.js';
import { linkTo } from '../route.js';
import { ActionButton, type Question, SIGNAL_FIELDS, titleOf, useMayRun, verbOf } from './actions.js';

const JOB_KINDS = new Map<string, JobActionKind>([
  ['cancel', 'cancel'],
  ['abandon', 'abandon'],
  ['redrive', 'redrive'],
  ['pause', 'pause'],
  ['resume', 'resume'],
  ['run-now', 'run_now'],
]);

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
  const [text, href] = linkFor(command) ?? [];
  if (href) {
    const element = (
      <a class="link" href={href}>
        {text}
      </a>
    );
    return { element, verb: 'open' };
  }
  const question = questionFor(command);
  if (!question || !mayRun(question.action.kind)) return undefined;
  return { element: <ActionButton label={labelOf(question, parentId)} {...question} />, verb: 'use' };
}

function linkFor({ verb, words: [name], flags }: FixCommand): [text: string, href: string] | undefined {
  if (verb === 'diagnose') return ['the overview', linkTo('')];
  if (verb === 'explain' && isUuid(name)) return [`job ${name}`, linkTo('job', { id: name })];
  if (verb === 'limits' && name) return ['the limit', linkTo('limit', { name, key: flags['key'] })];
  if (verb !== 'jobs') return undefined;
  if ('errors' in flags) return ['the dead letter', linkTo('dead-letter')];
  return [flags['status'] ? `the ${flags['status']} jobs` : 'the jobs', linkTo('jobs', flags)];
}

function questionFor({ verb, words: [first, second], flags }: FixCommand): Question | undefined {
  const kind = JOB_KINDS.get(verb);
  if (kind && isUuid(first)) return second === undefined ? { action: { kind, id: first } } : undefined;
  if (kind && first === undefined) return { action: { kind, filter: flags } };
  if (verb === 'move') {
    const { 'to-lane': toLane, 'scheduled-until': scheduledUntil, ...filter } = flags;
    return { action: { kind: verb, filter: { ...filter, scheduledUntil }, toLane } };
  }
  if (first === undefined) return undefined;
  const key = flags['key'] === undefined ? {} : { key: flags['key'] };
  switch (second === undefined ? verb : `${verb} ${first}`) {
    case 'resume lane':
      return { action: { kind: 'resume_lane', lane: second as string } };
    case 'resume node':
      return { action: { kind: 'undrain_node', id: second as string } };
    case 'resume schedule':
      return { action: { kind: 'resume_schedule', id: second as string } };
    case 'resume-limit':
      return { action: { kind: 'resume_limit', limit: first, ...key } };
    case 'unblock-limit':
      return { action: { kind: 'unblock_limit', limit: first, ...key } };
    case 'clear-limit':
      return { action: { kind: 'clear_limit', limit: first, ...key } };
    case 'set-limit':
      return {
        action: { kind: 'set_limit', limit: first, ...key },
        fields: NUMBER_FIELDS.filter(({ name }) => name in flags),
      };
    case 'signal':
      return {
        action: {
          kind: 'signal',
          signal: first,
          ...key,
          ...(flags['tenant'] && { tenant: flags['tenant'] }),
        },
        fields: SIGNAL_FIELDS,
      };
    default:
      return undefined;
  }
}

function capitalize(word: string): string {
  return word.charAt(0).toUpperCase() + word.slice(1);
}

/** The same advice can offer an action for a whole limit and for one of its keys, so the labels must differ. */
function labelOf({ action }: Question, parentId: string | undefined): string {
  if (parentId && 'id' in action && action.id === parentId) return verbOf(action.kind, 'parent job');
  const isForKey = 'limit' in action && action.key !== undefined && action.kind !== 'unblock_limit';
  return isForKey ? `${titleOf(action)} for this key` : titleOf(action);
}
