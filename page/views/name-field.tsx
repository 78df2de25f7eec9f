/**
 * The field for job names in the filter of the Jobs view. It suggests names while the user types, and follows the ARIA
 * pattern of a combobox: the arrow keys move through the suggestions, Enter picks one, and Escape closes the list.
 */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { splitList } from '../../lib/support/input/list-text.js';
import { get } from '../api.js';
import { Name } from '../parts/values.js';
import { literal } from '../route.js';

const MAX_SUGGESTIONS = 50;

interface NameFieldProps {
  /** The text of the field, which can list several names. Only the last name is completed. */
  readonly value: string;
  readonly onInput: (value: string) => void;
  readonly onPick: (value: string) => void;
}

export function NameField({ value, onInput, onPick }: NameFieldProps) {
  const [names, setNames] = useState<readonly string[]>([]);
  const [isOpen, setOpen] = useState(false);
  const [activeName, setActiveName] = useState<string>();
  const list = useRef<HTMLUListElement>(null);
  const earlier = splitList(value);
  const last = earlier.pop() ?? '';
  const shown = isOpen ? suggest(names, last, earlier) : [];
  const active = shown.findIndex((name) => name === activeName);
  useLayoutEffect(() => {
    list.current?.children[active]?.scrollIntoView({ block: 'nearest' });
  }, [active]);

  const show = (open: boolean): void => {
    setOpen(open);
    setActiveName(undefined);
  };
  const pick = (name: string): void => {
    show(false);
    onPick([...earlier, name].filter(Boolean).map(literal).join(', '));
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const name = shown[active];
    if (event.isComposing) return;
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      event.preventDefault();
      const all = suggest(names, last, earlier);
      setOpen(true);
      setActiveName(all.at(event.key === 'ArrowDown' ? (active + 1) % all.length : Math.max(active, 0) - 1));
    } else if (event.key === 'Enter' && name !== undefined) {
      event.preventDefault();
      pick(name);
    } else if (event.key === 'Enter' || event.key === 'Escape') show(false);
  };
  // The field also works without suggestions, so a failed request is not reported.
  const loadNames = (): void => void get('names', {}).then(setNames, () => undefined);

  return (
    <div class="combobox">
      <label>
        Name or id
        <input
          role="combobox"
          aria-autocomplete="list"
          aria-controls="name-suggestions"
          aria-expanded={shown.length > 0}
          aria-activedescendant={active < 0 ? undefined : `name-suggestion-${active}`}
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          value={value}
          onFocus={loadNames}
          onClick={() => show(true)}
          onBlur={() => show(false)}
          onKeyDown={onKeyDown}
          onInput={({ currentTarget }) => {
            show(true);
            onInput(currentTarget.value);
          }}
        />
      </label>
      <ul
        ref={list}
        id="name-suggestions"
        role="listbox"
        aria-label="Suggestions"
        tabIndex={-1}
        hidden={shown.length === 0}
        // The field must keep the focus, because the list would otherwise close before the click arrives.
        onMouseDown={(event) => event.preventDefault()}
      >
        {shown.map((name, index) => (
          <li
            key={name}
            id={`name-suggestion-${index}`}
            role="option"
            aria-selected={index === active}
            onClick={() => pick(name)}
          >
            <Name text={name} />
          </li>
        ))}
      </ul>
    </div>
  );
}

/** Returns the names that contain the typed text in upper or lower case. Names that start with the text come first. */
function suggest(names: readonly string[], typed: string, chosen: readonly string[]): string[] {
  const position = (name: string): number => name.toLowerCase().indexOf(typed.toLowerCase());
  return names
    .filter((name) => position(name) >= 0 && !chosen.includes(name))
    .sort((one, other) => Math.sign(position(one)) - Math.sign(position(other)))
    .slice(0, MAX_SUGGESTIONS);
}
