/**
 * Finds the app that a result of `fromCls` serves. `fromCls` runs before Nest knows any provider, and a process may boot
 * several apps, as tests do.
 */
import { type BootingApp, bootObservers, contextEnhancers } from '../jobs/definition/job-hooks.js';
import { OwnTransaction } from '../jobs/own-transaction.js';
import { AppCls, type Cls } from './app-cls.js';
import { disarmEnhancer } from './store-enhancers.js';

/** The key under which a CLS store holds the id of the job that the store was created for. */
export const JOB_ID = Symbol('ratchet job');

/** The keys are the instances of Ratchet, and the functions in their module options. */
const apps = new WeakMap<object, AppCls>();
/** Each copy of nestjs-cls has a single service, so this set does not grow with the number of apps. */
const services = new Set<Cls>();
let lastApp: AppCls | undefined;

/** Returns a function that finds the app of the calling code. `hooks` are the functions that `fromCls` returns. */
export function appFinder(hooks: () => readonly object[]): () => AppCls {
  bootObservers.add(noteApp);
  contextEnhancers.add(replacesJobStore);
  return () => {
    // Several apps may share one result of `fromCls`, and only the app of the job has the client of its transaction.
    const own = OwnTransaction.current();
    const ofHook = hooks().reduce<AppCls | undefined>((found, hook) => found ?? apps.get(hook), undefined);
    // An app that wraps all hooks in functions of its own cannot be told from other apps.
    return (own && apps.get(own.instance)) ?? ofHook ?? (lastApp ??= new AppCls([]));
  };
}

function noteApp({ providers, hooks, instance }: BootingApp): void {
  const app = new AppCls(providers);
  for (const key of [instance, ...hooks.filter((hook) => typeof hook === 'function')]) apps.set(key, app);
  for (const cls of app.services) services.add(cls);
  lastApp = app;
}

function replacesJobStore(enhancer: object): boolean {
  return hasJobStore() && disarmEnhancer(enhancer, hasJobStore);
}

const hasJobStore = (): boolean => services.values().some((cls) => cls.has(JOB_ID));
