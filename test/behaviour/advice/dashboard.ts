/**
 * Opens the links and presses the buttons of the dashboard, with the requests that its page sends. The jobs of the test
 * are in a named instance, beside an empty default instance. No socket is used, so this also runs on virtual time.
 */
import type { IncomingMessage } from 'node:http';
import { expect } from '@jest/globals';
import { type Finding, type JobInfo, RatchetModule } from 'nestjs-ratchet';
import type { ActionOutcome } from '../../../lib/admin/operator/action.js';
import { parseFixCommand } from '../../../lib/admin/operator/fix-commands.js';
import { actionFor, linkFor, type Place, placeOfFinding } from '../../../lib/admin/operator/fix-controls.js';
import { InstanceRouter } from '../../../lib/dashboard/instance-router.js';
import { createTestStore } from '../../support/test-store.js';
import { type Scene, TENANTS } from './scene.js';

/** What a user types into the fields of a dialog. */
export const TYPED = { concurrency: '5', rate: '100/1s', payload: '{"by":"Ann O\'Neil"}' };

export type Dashboard = Awaited<ReturnType<typeof openDashboard>>;

export async function openDashboard(scene: Scene) {
  const imports = [RatchetModule.forRoot({ store: (await createTestStore('memory')).store, worker: false })];
  const options = { context: TENANTS, ...scene.clientOptions, name: 'billing', worker: false };
  const router = new InstanceRouter((await scene.apps.boot({}, options, { imports })).app, () => 'ops');

  async function call<T>(route: string, query: Place['query'] = {}, body?: object): Promise<T> {
    const given = Object.entries({ ...query, instance: 'billing' }).filter(([, value]) => value);
    const headers = { 'content-type': 'application/json' };
    const raw = { method: body ? 'POST' : 'GET', headers } as IncomingMessage;
    const url = `/api/${route}?${new URLSearchParams(given).toString()}`;
    const reply = await router.answer({ url, raw, request: { headers, body } });
    expect(reply.status === 200 || `${url}: ${String(reply.body)}`).toBe(true);
    return JSON.parse(String(reply.body)) as T;
  }
  const open = <T>({ view, query }: Place) => call<T>(view || 'findings', query);

  /** Returns the ids of the jobs that a link shows, sorted. */
  async function idsAt(place: Place | undefined): Promise<string[]> {
    const { job, jobs = [job!] } = await open<{ job?: JobInfo; jobs?: JobInfo[] }>(place!);
    return jobs.map(({ id }) => id).sort();
  }

  function previewOf(code: string) {
    const asked = Object.entries(actionFor(parseFixCommand(code)!)!) as [keyof typeof TYPED, unknown][];
    const action = Object.fromEntries(asked.map(([name, value]) => [name, value ?? TYPED[name]]));
    return call<ActionOutcome>('preview', {}, action).then((preview) => ({ ...preview, action }));
  }

  return {
    open,
    idsAt,
    previewOf,
    /** Opens the link that replaces a command, or confirms its button. Returns the answer. */
    async use(code: string): Promise<unknown> {
      const link = linkFor(parseFixCommand(code)!);
      if (link) return open(link);
      const { action, asOf, seen, counted } = await previewOf(code);
      return call('actions', {}, { ...action, asOf, seen, counted });
    },
  };
}

/** Returns where "Show" leads, for the finding as the page gets it. */
export const showOf = (finding: Finding): Place | undefined =>
  placeOfFinding(JSON.parse(JSON.stringify(finding)) as Finding);

export function hasControl(code: string): boolean {
  const command = parseFixCommand(code)!;
  return (linkFor(command) ?? actionFor(command)) !== undefined;
}

/** Joins all strings in an answer, which the page would show. */
export function textOf(answer: unknown): string {
  if (typeof answer === 'string') return answer;
  return Object.values(answer ?? {})
    .map(textOf)
    .join('\n');
}
