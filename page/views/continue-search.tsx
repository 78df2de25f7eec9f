/**
 * Continues a search of the Jobs view that has found nothing yet. One request scans only a few thousand jobs, so this
 * component keeps requesting older jobs, one page at a time. It stops when the user says so, or leaves the list.
 */
import { useLayoutEffect, useState } from 'preact/hooks';
import { type Answer, type Fault, get } from '../api.js';
import { Empty } from '../parts/layout.js';
import { Time } from '../parts/values.js';
import { linkTo, type Query } from '../route.js';

/** @param from - The answer to the first search request, which found nothing. */
export function ContinueSearch({ filter, from }: { filter: Query; from: Answer<'jobs'> }) {
  const [{ cursor, searchedBackTo }, setLastPage] = useState(from);
  const [halt, setHalt] = useState<string>();
  // An ordinary effect would wait for the next frame after each page.
  useLayoutEffect(() => {
    if (halt || !cursor) return undefined;
    let isGone = false;
    const query = { ...filter, cursor };
    get('jobs', query).then(
      (page) => {
        if (isGone) return;
        if (page.jobs.length > 0) location.replace(linkTo('jobs', query));
        else setLastPage(page);
      },
      (fault: unknown) => isGone || setHalt((fault as Fault).message),
    );
    return () => {
      isGone = true;
    };
  }, [cursor, halt]);

  if (!cursor)
    return (
      <Empty icon="list" title={filter['cursor'] ? 'No older matching jobs' : 'No matching jobs'}>
        Names, lanes, tags and keys must match exactly.
      </Empty>
    );
  return (
    <>
      <Empty icon="clock" title="No match so far">
        {halt ?? 'Searching older jobs…'}
        {searchedBackTo && (
          <>
            <br />
            Searched back to <Time at={searchedBackTo} exact /> (<Time at={searchedBackTo} />
            ).
          </>
        )}
      </Empty>
      <footer class="row">
        <button onClick={() => setHalt(halt ? undefined : 'The search is stopped.')}>
          {halt ? 'Search older jobs' : 'Stop searching'}
        </button>
      </footer>
    </>
  );
}
