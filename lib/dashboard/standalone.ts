/** The dashboard on a server of its own, for the command line and for apps without HTTP. Its secret address is its guard. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { INestApplicationContext } from '@nestjs/common';
import { describeError } from '../errors/describe-error.js';
import { DashboardListenError } from '../errors/subpath-errors.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { isSameSecret } from './basic-auth.js';
import { DashboardHandler } from './handler.js';
import { below, namesThisMachine, Refusal, send } from './http.js';

/** Options of {@link serveDashboard}. */
export interface ServeDashboardOptions {
  /** @defaultValue a free one */
  readonly port?: number | undefined;
  /** The name under which actions are logged. @defaultValue `'developer'` */
  readonly actor?: string | undefined;
}

/** A dashboard that listens. */
export interface ServedDashboard {
  /** Holds the token: whoever has it, and can reach 127.0.0.1, may read and act. */
  readonly url: string;
  /** Call it before the app is closed. Until then the server keeps the process alive. */
  close(): Promise<void>;
}

/**
 * Serves the dashboard of a started app on 127.0.0.1, at an address with a new random token.
 *
 * @throws DashboardListenError when the port cannot be used.
 *
 * @example
 * const { url } = await serveDashboard(app, { actor: 'ops' });
 */
export function serveDashboard(
  app: INestApplicationContext,
  options?: WithStrings<ServeDashboardOptions>,
): Promise<ServedDashboard>;
/** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
export function serveDashboard(
  app: INestApplicationContext,
  options?: ServeDashboardOptions,
): Promise<ServedDashboard>;
export async function serveDashboard(
  app: INestApplicationContext,
  options: WithStrings<ServeDashboardOptions> = {},
): Promise<ServedDashboard> {
  const { port, actor } = OptionSection.of('serveDashboard', options, (given) => ({
    port: given.whole('port', 0, 0, 65_535),
    actor: given.get('actor', accept.text(200)) ?? 'developer',
  }));
  // In the path and not in a cookie, which every other port of this machine would be sent too.
  const token = randomBytes(16).toString('hex');
  const handler = new DashboardHandler(app, ({ raw: { headers, url = '' } }) => {
    if (namesThisMachine(headers) && isSameSecret(url.split(/[/?]/)[1] ?? '', token)) return actor;
    throw new Refusal(403, 'Open the whole address that was printed when this dashboard started.');
  });
  const server = createServer((raw, response) => {
    handler
      .answer({ url: below(raw.url, 1), raw, request: raw })
      .then((answer) => send(response, answer))
      .catch(() => response.destroy());
  });
  try {
    await once(server.listen(port, '127.0.0.1'), 'listening');
  } catch (error) {
    throw new DashboardListenError(port, describeError(error).message, error);
  }
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/${token}/`,
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}
