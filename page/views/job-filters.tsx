/** The filter form of the Jobs view. The filter is stored in the URL, so submitting the form navigates to a new URL. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { isUuid } from '../../lib/support/input/values.js';
import { JOB_PRIORITIES } from '../../lib/jobs/definition/priority.js';
import type { FilterKey } from '../../lib/admin/operator/filter-text.js';
import { refresh, useAnswer } from '../api.js';
import { counted } from '../format.js';
import { localTime, withOffsets } from '../local-time.js';
import { Icon } from '../parts/icon.js';
import { Name } from '../parts/values.js';
import { filled, linkTo, type Query, queryText } from '../route.js';
import { NameField } from './name-field.js';

const FIELDS: readonly { key: FilterKey; label: string; hint?: string }[] = [
  { key: 'tenant', label: 'Tenant' },
  { key: 'lane', label: 'Lane' },
  { key: 'priority', label: 'Priority' },
  { key: 'tag', label: 'Tag' },
  { key: 'businessKey', label: 'Business key' },
  { key: 'under', label: 'Limit' },
  { key: 'limitKey', label: 'Limit key' },
  { key: 'createdFrom', label: 'Created since', hint: '2h or date' },
];

/** Readable labels for the filter conditions that the links on the overview set. */
const WORDS: Query = { 'scheduledUntil: 0s': 'due', 'scheduledFrom: 0s': 'delayed' };

type Suggestions = Partial<Record<FilterKey, readonly string[]>>;

export function JobFilters({ filter, seen }: { filter: Query; seen: Suggestions }) {
  const [typed, setTyped] = useState(filter);
  // On phones, unused fields are hidden until the user expands the form. Wider screens ignore this state.
  const [isUnfolded, unfold] = useState(false);
  useLayoutEffect(() => setTyped(filter), [queryText(filter)]);
  const suggested: Suggestions = {
    ...seen,
    priority: JOB_PRIORITIES,
    createdFrom: ['15m', '1h', '24h', '7d'],
  };
  // An app without tenants gets no field for them. Once shown, the field stays, so that it keeps the focus.
  const hasTenants = useRef(false);
  const tenancy = useAnswer('tenancy', {}, false).data;
  hasTenants.current ||= !!(tenancy?.hasTenants || filter['tenant'] || seen.tenant?.length);
  const others = Object.entries(filter).filter(
    ([key]) => !['status', 'name', 'held'].includes(key) && !FIELDS.some((field) => field.key === key),
  );
  const search = (wanted: Query): void => {
    setTyped(wanted);
    const id = wanted['name']?.trim();
    const link = isUuid(id) ? linkTo('job', { id }) : linkTo('jobs', withOffsets(filled(wanted)));
    if (link === location.hash) refresh();
    else location.assign(link);
  };
  const submit = (event: Event): void => {
    event.preventDefault();
    search(typed);
  };
  return (
    <>
      <form class={isUnfolded ? 'filters unfolded' : 'filters'} role="search" onSubmit={submit}>
        <NameField
          value={typed['name'] ?? ''}
          onInput={(name) => setTyped({ ...typed, name })}
          onPick={(name) => search({ ...typed, name })}
        />
        {FIELDS.filter(({ key }) => key !== 'tenant' || hasTenants.current).map(({ key, label, hint }) => (
          <label key={key} class={filter[key] ? undefined : 'unused'}>
            {label}
            <input
              list={`${key}-values`}
              placeholder={hint}
              autocomplete="off"
              autocapitalize="off"
              spellcheck={false}
              value={typed[key] ?? ''}
              onInput={({ currentTarget }) => setTyped({ ...typed, [key]: currentTarget.value })}
            />
            <datalist id={`${key}-values`}>
              {[...new Set(suggested[key])].sort().map((value) => (
                <option value={value} />
              ))}
            </datalist>
          </label>
        ))}
        <label class={filter['held'] ? undefined : 'unused'}>
          Held by a code change
          <select
            value={typed['held'] ?? ''}
            onChange={({ currentTarget }) => search({ ...typed, held: currentTarget.value })}
          >
            <option value="">any</option>
            <option value="true">only held</option>
          </select>
        </label>
        <button type="button" aria-expanded={isUnfolded} onClick={() => unfold(!isUnfolded)}>
          Filters
        </button>
        <button class="solid">Search</button>
        {queryText(filter) && (
          <a class="button" href={linkTo('jobs')}>
            Clear
          </a>
        )}
      </form>
      <div class="row">
        {others.map(([key, value = '']) => (
          <a
            class="chip"
            href={linkTo('jobs', { ...filter, [key]: undefined })}
            aria-label={`Remove the filter ${key}`}
          >
            <Name text={conditionText(key, value)} />
            <Icon name="close" />
          </a>
        ))}
      </div>
    </>
  );
}

function conditionText(key: string, value: string): string {
  if (key === 'id') return counted(value.split(',').length, 'job id');
  if (/(From|Until)$/.test(key) && value.endsWith('Z')) return `${key}: ${localTime(value)}`;
  return WORDS[`${key}: ${value}`] ?? `${key}: ${value}`;
}
