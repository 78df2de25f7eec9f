/** Lets any code find the job that it runs for. The worker enters the storage before it calls a handler or a step. */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { JobContext } from './job-definition.js';

/** One for jobs and their steps: up to Node 22 each promise of the process pays for every storage that is in use. */
export const jobStorage = new AsyncLocalStorage<{ readonly job: JobContext; readonly step: unknown }>();

/**
 * The job that the calling code runs for, however deep it is called; `undefined` outside of jobs. For log lines and traces:
 * work that needs the context takes it as a parameter.
 */
export function currentJob(): JobContext | undefined {
  return jobStorage.getStore()?.job;
}
