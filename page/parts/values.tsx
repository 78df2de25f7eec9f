/**
 * Components that the views use to show one value: a status, a time, a name, an error or JSON. User data must be
 * rendered only as text, never as HTML.
 */
import { useState } from 'preact/hooks';
import { HIDDEN } from '../../lib/dashboard/hidden-mark.js';
import { now } from '../api.js';
import { count, headline, jsonOf, NONE, span } from '../format.js';
import { linkTo } from '../route.js';
import { Icon } from './icon.js';

const TONES = {
  green: ['succeeded', 'alive', 'active', 'enqueued'],
  blue: ['running', 'sending'],
  red: [
    'failed',
    'crashed',
    'stale',
    'lost',
    'broken',
    'no node',
    'no handler',
    'error',
    'fatal',
    'critical',
    'blocked',
    'breaker open',
  ],
  amber: [
    'dormant',
    'waiting',
    'changed',
    'retried',
    'retrying',
    'waited',
    'stopping',
    'draining',
    'completing',
    'ready_to_drain',
    'missed',
    'missed heartbeats',
    'skipped',
    'warn',
    'warning',
    'breaker half-open',
    'key breakers open',
  ],
  violet: ['paused', 'drained', 'snoozed', 'held', 'undoing', 'undone'],
};

/** Returns the CSS class for the colour of a status. */
export function toneOf(status: string): string {
  return Object.entries(TONES).find(([, all]) => all.includes(status))?.[0] ?? 'gray';
}

export function Badge({ status }: { status: string }) {
  return <span class={`badge ${toneOf(status)}`}>{status.replaceAll('_', ' ')}</span>;
}

const EXACT = new Intl.DateTimeFormat(undefined, {
  dateStyle: 'medium',
  timeStyle: 'medium',
  hourCycle: 'h23',
});

export function Time({ at, exact = false }: { at: string | undefined; exact?: boolean }) {
  if (!at) return <>{NONE}</>;
  const agoMs = now() - Date.parse(at);
  const distance = span(Math.abs(agoMs), 0);
  const relative = Math.abs(agoMs) < 1_000 ? 'now' : agoMs > 0 ? `${distance} ago` : `in ${distance}`;
  return (
    <time dateTime={at} title={at}>
      {exact ? EXACT.format(new Date(at)) : relative}
    </time>
  );
}

/**
 * Shows a name in full, on several lines if necessary. A tooltip would need a mouse. `<bdi>` stops the name from changing
 * the direction of the surrounding text.
 */
export function Name({ text = NONE }: { text: string | undefined }) {
  return <bdi class="name">{text}</bdi>;
}

export function JobLink({ id }: { id: string }) {
  return (
    <a class="mono link" href={linkTo('job', { id })}>
      {id}
    </a>
  );
}

/** Shows tags as links. The tags after the first `max` are only counted. */
export function Tags({
  tags,
  link,
  max = tags.length,
}: {
  tags: readonly string[];
  link: (tag: string) => string;
  max?: number;
}) {
  return (
    <span class="tags">
      {tags.slice(0, max).map((tag) => (
        <a class="chip" href={link(tag)}>
          <Name text={tag} />
        </a>
      ))}
      {tags.length > max && <small title={tags.slice(max).join(', ')}>+{tags.length - max}</small>}
    </span>
  );
}

/** Stands in for a value that the guard hides from this user. `what` names the value, such as "Payload". */
export function Hidden({ what }: { what: string }) {
  return (
    <span class="hidden-value muted" title="You are not allowed to see this value.">
      <Icon name="lock" />
      {what} hidden
    </span>
  );
}

/** The content of a card whose value the guard hides from this user. */
export function HiddenContent() {
  return (
    <p class="hidden-value muted">
      <Icon name="lock" />
      Hidden. You are not allowed to see this.
    </p>
  );
}

export function Stack({ error }: { error: string }) {
  if (error === HIDDEN) return <HiddenContent />;
  return (
    <pre class="frames" tabIndex={0}>
      {error
        .split(/((?:\n +at .*)+)/)
        .map((part, index) => (index % 2 ? <span class="muted">{part}</span> : part))}
    </pre>
  );
}

export function FoldedError({ error }: { error: string | undefined }) {
  if (!error) return null;
  if (error === HIDDEN)
    return (
      <div>
        <Hidden what="Error" />
      </div>
    );
  return (
    <details>
      <summary class="muted">{headline(error)}</summary>
      <Stack error={error} />
    </details>
  );
}

const FIRST_CHARACTERS = 10_000;

/**
 * Shows a value as JSON. A long value is truncated until the user expands it, and only its first part has syntax
 * highlighting.
 */
export function JsonText({ value }: { value: unknown }) {
  const [isWhole, setWhole] = useState(false);
  const text = jsonOf(value, 2);
  const parts = text.slice(0, FIRST_CHARACTERS).split(/("(?:[^"\\]|\\.)*"?:?)/);
  return (
    <>
      <pre tabIndex={0}>
        {parts.map((part, index) =>
          index % 2 ? <span class={part.endsWith('":') ? 'key' : 'text'}>{part}</span> : part,
        )}
        {isWhole && text.slice(FIRST_CHARACTERS)}
      </pre>
      {text.length > FIRST_CHARACTERS && (
        <footer class="row">
          <button onClick={() => setWhole(!isWhole)}>
            {isWhole ? 'Show less' : `Show all ${count(text.length)} characters`}
          </button>
        </footer>
      )}
    </>
  );
}
