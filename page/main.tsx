/**
 * The entry point of the dashboard page: the layout, the navigation and the list of views. To add a view, create a file
 * in `views` and add a line to `VIEWS`.
 */
import { type FunctionComponent, render } from 'preact';
import { useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks';
import { isConnected, isLive, isStale, refresh, useAnswer } from './api.js';
import { Confirmations, MayAct, RefusedActions } from './parts/actions.js';
import { Icon, type IconName } from './parts/icon.js';
import { Empty } from './parts/layout.js';
import { Name } from './parts/values.js';
import { instance, linkTo, route, type ViewProps } from './route.js';
import { useShared } from './shared.js';
import { switchTheme, theme } from './theme.js';
import { Activity } from './views/activity.js';
import { DeadLetter } from './views/dead-letter.js';
import { InstancePicker, Instances } from './views/instances.js';
import { Job } from './views/job.js';
import { Jobs } from './views/jobs.js';
import { Lanes } from './views/lanes.js';
import { Limit, Limits } from './views/limits.js';
import { Nodes } from './views/nodes.js';
import { Overview } from './views/overview.js';
import { Schedule, Schedules } from './views/schedules.js';

interface ViewEntry {
  readonly path: string;
  readonly title: string;
  readonly View: FunctionComponent<ViewProps>;
  /** Only views with an icon appear in the navigation. */
  readonly icon?: IconName;
  /** The path of the navigation entry to highlight while this view is open. */
  readonly below?: string;
}

const VIEWS: readonly ViewEntry[] = [
  { path: 'instances', title: 'All instances', View: Instances, icon: 'server' },
  { path: '', title: 'Overview', View: Overview, icon: 'pulse' },
  { path: 'jobs', title: 'Jobs', View: Jobs, icon: 'list' },
  { path: 'job', title: 'Job', View: Job, below: 'jobs' },
  { path: 'dead-letter', title: 'Dead letter', View: DeadLetter, icon: 'tray' },
  { path: 'schedules', title: 'Schedules', View: Schedules, icon: 'clock' },
  { path: 'schedule', title: 'Schedule', View: Schedule, below: 'schedules' },
  { path: 'lanes', title: 'Lanes', View: Lanes, icon: 'lanes' },
  { path: 'limits', title: 'Limits', View: Limits, icon: 'gauge' },
  { path: 'limit', title: 'Limit', View: Limit, below: 'limits' },
  { path: 'nodes', title: 'Nodes', View: Nodes, icon: 'server' },
  { path: 'activity', title: 'Activity', View: Activity, icon: 'person' },
];

function App() {
  const { view, query } = useShared(route);
  const session = useAnswer('session', {}, false).data;
  const place = VIEWS.find(({ path }) => path === view);
  const main = useRef<HTMLElement>(null);
  const shown = useRef(view);
  useLayoutEffect(() => {
    document.title = `${place?.title ?? 'Not found'}${instance ? ` · ${instance}` : ''} · Ratchet`;
    // Move the focus to the new view, so that keyboard and screen reader users continue there, as after a page load.
    if (shown.current !== view) main.current?.focus();
    shown.current = view;
    scrollTo(0, 0);
    // On a phone the navigation scrolls sideways, so scroll the current link into view.
    const link = document.querySelector<HTMLElement>('[aria-current=page]');
    link?.parentElement?.scrollTo({ left: link.offsetLeft - innerWidth / 3 });
  }, [view]);

  return (
    <MayAct.Provider value={session?.mayAct ?? false}>
      <button class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <aside>
        <span class="brand">Ratchet</span>
        {session?.instances && <InstancePicker names={session.instances} view={place?.below ?? view} />}
        <nav aria-label="Views">
          {VIEWS.map(
            ({ path, title, icon }) =>
              icon &&
              (path !== 'instances' || session?.instances) && (
                <a href={linkTo(path)} aria-current={path === (place?.below ?? view) && 'page'}>
                  <Icon name={icon} />
                  {title}
                </a>
              ),
          )}
        </nav>
        <Switches />
        {session && (
          <p class="who">
            <Name text={session.actor} />
            {!session.mayAct && <span class="chip">read only</span>}
          </p>
        )}
      </aside>
      <main ref={main} tabIndex={-1}>
        <ConnectionLost />
        <RefusedActions.Provider value={session?.refusedActions ?? []}>
          <Content key={view} place={place} query={query} />
        </RefusedActions.Provider>
      </main>
      <Confirmations />
    </MayAct.Provider>
  );
}

function Content({ place, query }: ViewProps & { place: ViewEntry | undefined }) {
  const error: unknown = useErrorBoundary(reportError)[0];
  if (error)
    return (
      <Empty icon="critical" title="This view cannot be shown">
        The server may have been upgraded. Reload the page.
      </Empty>
    );
  return place ? <place.View query={query} /> : <Empty icon="info" title="Page not found" />;
}

function Switches() {
  const live = useShared(isLive);
  const connected = useShared(isConnected);
  const stale = useShared(isStale);
  // The server answers most views from a cache, which would hide an outage for up to half a minute.
  useAnswer('clock');
  const trouble = !connected ? 'Offline' : stale && 'Not updating';
  const [tone, word] = !live ? ['gray', 'Frozen'] : trouble ? ['amber', trouble] : ['green', 'Live'];
  const toggle = (): void => {
    isLive.set(!live);
    if (!live) refresh();
  };
  return (
    <div class="switches">
      <button class="plain" title={live ? 'Stop live updates' : 'Resume live updates'} onClick={toggle}>
        <span class={`legend ${tone}`}>{word}</span>
      </button>
      <button
        class="plain"
        aria-label="Dark mode"
        aria-pressed={useShared(theme) === 'dark'}
        onClick={switchTheme}
      >
        <Icon name="moon" />
      </button>
    </div>
  );
}

function ConnectionLost() {
  if (useShared(isConnected)) return null;
  return (
    <div class="notice amber offline" role="alert">
      <Icon name="warning" />
      <p>
        <strong>Connection lost.</strong> This page may be out of date.
      </p>
      <button onClick={refresh}>Retry now</button>
    </div>
  );
}

render(<App />, document.getElementById('app') ?? document.body);
