/**
 * Serves the dashboard on a separate HTTP server, for the command line and for apps without an HTTP server. There is no
 * guard. Instead, the server listens only on 127.0.0.1, and each request must have a random token in its URL.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { INestApplicationContext } from '@nestjs/common';
import { ratchetError } from '../errors/catalogue.js';
import { describeError } from '../errors/describe-error.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { isSameSecret } from './basic-auth.js';
import type { Providers } from './api.js';
import { InstanceRouter, type NamedProviders } from './instance-router.js';
import { stripSegments, hasLocalhostHeader, Refusal, send } from './http.js';

/** Options of {@link serveDashboard}. */
export interface ServeDashboardOptions {
  /**
   * The port to listen on.
   * @defaultValue any free port
   */
  readonly port?: number | undefined;
  /**
   * The user name that is logged with each action.
   * @defaultValue `'developer'`
   */
  readonly actor?: string | undefined;
}

/** A running dashboard server, returned by {@link serveDashboard}. */
export interface ServedDashboard {
  /**
   * The dashboard's URL, which contains a secret token. Anyone who has this URL and can reach 127.0.0.1 can view jobs
   * and run actions.
   */
  readonly url: string;
  /** Stops the server. Call this before you close the app, because the server keeps the process alive. */
  close(): Promise<void>;
}

/**
 * Serves the dashboard of a running app on 127.0.0.1, at a URL that contains a new random token.
 *
 * @throws `DASHBOARD_LISTEN_FAILED` when the port cannot be used.
 *
 * @example
 * const { url } = await serveDashboard(app, { actor: 'ops' });
 */
export function serveDashboard(
  app: INestApplicationContext,
  options?: WithStrings<ServeDashboardOptions>,
): Promise<ServedDashboard>;
/**
 * This overload does not accept strings for numbers or booleans. It is declared last, so that `Parameters<>` gives the
 * exact option types.
 */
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
  return await serveLocally(app, port, () => actor);
}

/**
 * Serves the dashboard of one app, or of the separate apps that the command line has for its instances.
 *
 * @param actorOf - Returns the user name for the actions on an instance.
 */
export async function serveLocally(
  source: Providers | readonly NamedProviders[],
  port: number,
  actorOf: (instance: string | undefined) => string,
): Promise<ServedDashboard> {
  // The token goes in the path instead of a cookie, because browsers send a cookie to every port of the same host.
  const token = randomBytes(16).toString('hex');
  const handler = new InstanceRouter(source, ({ raw: { headers, url = '' } }, { instance }) => {
    if (hasLocalhostHeader(headers) && isSameSecret(url.split(/[/?]/)[1] ?? '', token))
      return actorOf(instance);
    throw new Refusal(
      403,
      'This URL is not valid. Open the full URL that was printed when this dashboard started.',
    );
  });
  const server = createServer((raw, response) => {
    handler
      .answer({ url: stripSegments(raw.url, 1), raw, request: raw })
      .then((answer) => send(response, answer))
      .catch(() => response.destroy());
  });
  try {
    await once(server.listen(port, '127.0.0.1'), 'listening');
  } catch (error) {
    throw ratchetError('DASHBOARD_LISTEN_FAILED', port, describeError(error).message, error);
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
