/**
 * Serves the page. It is one document that finds its API from its own address, so no prefix, proxy or trailing slash can part it
 * from its script, and neither can a rolling deploy.
 */
import { createHash } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';
import { gzipSync } from 'node:zlib';
import { NOTHING_ALLOWED, type Reply, reply } from './http.js';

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
    NOTHING_ALLOWED,
    `script-src '${scriptHash}'`,
    `style-src '${styleHash}'`,
    "connect-src 'self'",
    'img-src data:',
    // The browser itself refuses to turn a text into markup.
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
