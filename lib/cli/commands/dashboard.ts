/**
 * The command `dashboard`, which execute.ts registers. With several instances, one page shows all of them. An instance whose
 * database is down must not hide the others, and must appear when its database is back.
 */
import { once } from 'node:events';
import { type ServedDashboard, serveLocally } from '../../dashboard/standalone.js';
import { accept } from '../../support/input/reader.js';
import type { Command, CommandContext, CommandResult, Instance } from '../command.js';
import { Failure } from '../failure.js';
import { failureOf } from '../failure-of.js';
import type { Arguments } from '../flags.js';
import { instanceTitle, section } from '../text.js';

export const dashboard: Command = {
  async run(call) {
    const port = portOf(call.flags);
    const app = await call.session.app();
    const actor = await call.session.actor();
    return untilInterrupted(call, await serveLocally(app, port, () => actor));
  },
  async runTogether(call, instances) {
    const port = portOf(call.flags);
    const opened = await Promise.all(instances.map(open));
    const problems = opened.flatMap(({ name, failure }) =>
      section(`${instanceTitle(name)} is not available`, failure?.lines),
    );
    const apps = opened.flatMap(({ name, app }) => (app ? { name, get: app.get } : []));
    const fatal = opened.find(({ app }) => !app)?.failure;
    if (fatal || opened.every(({ failure }) => failure))
      throw new Failure(fatal?.exit ?? 'database', ...problems);
    const actorOf = (instance: string | undefined): string =>
      opened.find(({ name }) => name === instance)?.actor ?? '';
    return untilInterrupted(call, await serveLocally(apps, port, actorOf), problems);
  },
};

function portOf(flags: Arguments): number {
  return flags.read('port', accept.integer(0, 65_535)) ?? 0;
}

/** Creates the app of an instance, even if its database cannot be used now. Returns no app after any other failure. */
async function open({ name, session }: Instance) {
  try {
    return { name, app: await session.app(), actor: await session.actor() };
  } catch (error) {
    const failure = failureOf(error);
    if (failure.exit !== 'database') return { name, failure };
    return { name, failure, app: await session.app({ isUnchecked: true }), actor: session.user };
  }
}

function untilInterrupted(
  { interruption }: CommandContext,
  served: ServedDashboard,
  problems: readonly string[] = [],
): CommandResult {
  const interrupted = once(interruption(), 'abort');
  return {
    json: { url: served.url },
    lines: [served.url],
    hints: [
      ...problems,
      'Anyone on this machine who has this URL can run actions under your name. Press Ctrl-C to stop the dashboard.',
    ],
    afterwards: () => interrupted.then(() => served.close()),
  };
}
