/** The layout components that all views use: headings, cards, tables, and the loading, error and empty states. */
import type { ComponentChildren } from 'preact';
import { type RequestState, refresh } from '../api.js';
import { Icon, type IconName } from './icon.js';

interface Parent {
  children?: ComponentChildren;
}

export function Heading({
  title,
  note,
  children,
}: Parent & { title: ComponentChildren; note: ComponentChildren }) {
  return (
    <header class="heading">
      <div>
        <h1>{title}</h1>
        <p>{note}</p>
      </div>
      <div class="row">{children}</div>
    </header>
  );
}

export function Card({ title, aside, children }: Parent & { title?: string; aside?: ComponentChildren }) {
  return (
    <section class="card" aria-label={title}>
      {title && (
        <header>
          <h2>{title}</h2>
          <div class="row">{aside}</div>
        </header>
      )}
      {children}
    </section>
  );
}

export function Empty({ icon, title, children }: Parent & { icon: IconName; title: string }) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

/**
 * Renders the result of a request, or a loading placeholder, and the request's error if there is one. A lost connection
 * is not shown here, because the page has one banner for that.
 */
export function Loaded<T>({
  from: { data, fault },
  children,
}: {
  from: RequestState<T>;
  children: (data: T) => ComponentChildren;
}) {
  const showsError = fault !== undefined && fault.status !== 0;
  return (
    <>
      {showsError && (
        <div class="notice red" role="alert">
          <Icon name="critical" />
          <p>{fault.message}</p>
          {fault.status !== 400 && <button onClick={refresh}>Try again</button>}
        </div>
      )}
      {data === undefined
        ? !showsError && <div class="skeleton" role="progressbar" aria-label="Loading" />
        : children(data)}
    </>
  );
}

export interface Column<Row> {
  readonly title: string;
  /**
   * The `main` column takes the remaining width. `minor` columns are hidden on phones. The titles of `pick` (checkbox)
   * and `buttons` columns are only for screen readers.
   */
  readonly kind?: 'main' | 'number' | 'number minor' | 'buttons' | 'pick';
  readonly cell: (row: Row) => ComponentChildren;
}

interface TableProps<Row> extends Parent {
  rows: readonly Row[];
  keyOf: (row: Row, index: number) => string | number;
  columns: readonly (Column<Row> | false)[];
}

/** A table that shows its children instead if there are no rows. On a phone, each row becomes a block. */
export function Table<Row>({ rows, keyOf, columns, children }: TableProps<Row>) {
  if (rows.length === 0) return <>{children}</>;
  const shown = columns.filter((column) => column !== false);
  return (
    <div class="table">
      <table>
        <thead>
          <tr>
            {shown.map(({ title, kind }) => (
              <th scope="col" class={kind}>
                <span>{title}</span>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={keyOf(row, index)}>
              {shown.map(({ title, kind, cell }) => (
                <td class={kind} data-title={title}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** A list of labels and values. Entries whose value is `undefined` are left out. */
export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  const known = Object.entries(of).filter(([, value]) => value !== undefined);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A row of links that work like tabs, with the chosen link highlighted. */
export function Choice({
  label,
  values,
  chosen,
  link,
  note,
}: {
  label: string;
  values: readonly string[];
  chosen: string;
  link: (value: string) => string;
  /** Returns what to show after the name of a tab, such as a count. */
  note?: (value: string) => ComponentChildren;
}) {
  return (
    <nav class="choice" aria-label={label}>
      {values.map((value) => (
        <a href={link(value)} aria-current={value === chosen}>
          {value} {note?.(value)}
        </a>
      ))}
    </nav>
  );
}

export function Pager({ first, next }: { first: string | undefined; next: string | undefined }) {
  if (!first && !next) return null;
  return (
    <footer class="row" onClick={() => scrollTo(0, 0)}>
      {first && (
        <a class="button" href={first}>
          First page
        </a>
      )}
      {next && (
        <a class="button" href={next}>
          Next page
        </a>
      )}
    </footer>
  );
}
