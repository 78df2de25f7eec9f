/**
 * Serves the dashboard's HTML page for `DashboardHandler`. The page is a single document with an inline script, and
 * derives the API's URL from its own URL. This way a path prefix, a proxy, a trailing slash or a rolling deploy cannot
 * stop the script from loading.
 */
import { createHash } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';
import { gzipSync } from 'node:zlib';
import { DENY_ALL_POLICY, type Reply, reply } from './http.js';

let loaded: ReturnType<typeof load> | undefined;

export async function pageReply(asked: IncomingHttpHeaders): Promise<Reply> {
  const { html, zipped, headers } = await (loaded ??= load());
  if (asked['if-none-match'] === headers.etag) return reply(304, 'text/html', '', headers);
  return /\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*(,|$))/i.test(String(asked['accept-encoding']))
    ? reply(200, 'text/html', zipped, { ...headers, 'content-encoding': 'gzip' })
    : reply(200, 'text/html', html, headers);
}

async function load() {
  const { html, scriptHash, styleHash } = await import('./built-page.js');
  const policy = [
    DENY_ALL_POLICY,
    `script-src '${scriptHash}'`,
    `style-src '${styleHash}'`,
    "connect-src 'self'",
    'img-src data:',
    // Makes the browser reject any attempt to insert a string as HTML.
    "require-trusted-types-for 'script'",
  ];
  const headers = {
    'content-security-policy': policy.join('; '),
    'cache-control': 'private, no-cache, no-transform',
    etag: `W/"${createHash('sha256').update(html).digest('base64url')}"`,
    vary: 'accept-encoding',
  };
  return { html, zipped: gzipSync(html), headers };
}
