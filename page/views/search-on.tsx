/** One request looks at some thousand jobs. Where none of them matched, this goes on through older ones, a few seconds at a time. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { type Fault, get } from '../api.js';
import { Empty } from '../parts/layout.js';
import { linkTo, type Query } from '../route.js';

const STRETCH_MS = 5_000;

/** @param from - the cursor of the empty page; none when all jobs have been looked at. */
export function SearchOn({ filter, from }: { filter: Query; from: string | undefined }) {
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
      setHalt('The search has paused, to spare the database.');
    };
    if (!halt)
      search(performance.now() + STRETCH_MS).catch((fault: unknown) => setHalt((fault as Fault).message));
    return () => {
      isGone = true;
    };
  }, [halt]);

  if (!cursor.current)
    return (
      <Empty icon="list" title={filter['cursor'] ? 'No older job matches' : 'No job matches'}>
        Names, lanes, tags and keys must match in full.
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
