/**
 * Continues a search of the Jobs view that has found nothing yet. One request scans only a few thousand jobs, so this
 * component keeps requesting older jobs. It pauses after a few seconds to limit the load on the database.
 */
import { useEffect, useRef, useState } from 'preact/hooks';
import { type Fault, get } from '../api.js';
import { Empty } from '../parts/layout.js';
import { linkTo, type Query } from '../route.js';

const SEARCH_DURATION_MS = 5_000;

/**
 * @param from - The cursor from the last search request, which found nothing. It is `undefined` if all jobs have been
 * scanned.
 */
export function ContinueSearch({ filter, from }: { filter: Query; from: string | undefined }) {
  const cursor = useRef(from);
  const [halt, setHalt] = useState<string>();
  useEffect(() => {
    let isGone = false;
    const search = async (untilMs: number): Promise<void> => {
      while (cursor.current && performance.now() < untilMs) {
        const query = { ...filter, cursor: cursor.current };
        const page = await get('jobs', query);
        if (isGone) return;
        if (page.jobs.length > 0) return location.replace(linkTo('jobs', query));
        cursor.current = page.cursor;
      }
      setHalt('The search was paused to limit database load.');
    };
    if (!halt)
      search(performance.now() + SEARCH_DURATION_MS).catch((fault: unknown) =>
        setHalt((fault as Fault).message),
      );
    return () => {
      isGone = true;
    };
  }, [halt]);

  if (!cursor.current)
    return (
      <Empty icon="list" title={filter['cursor'] ? 'No older matching jobs' : 'No matching jobs'}>
        Names, lanes, tags and keys must match exactly.
      </Empty>
    );
  return (
    <>
      <Empty icon="clock" title="No match so far">
        {halt ?? 'Searching older jobs…'}
      </Empty>
      {halt && (
        <footer class="row">
          <button onClick={() => setHalt(undefined)}>Search older jobs</button>
        </footer>
      )}
    </>
  );
}
