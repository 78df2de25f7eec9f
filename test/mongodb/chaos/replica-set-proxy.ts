/**
 * Creates a node's way to a replica set, which a test can block. The driver connects to the addresses that the members
 * report. So each member gets a proxy, and the proxies put their own addresses into the replies.
 */
import { createFlakyNetwork, type FlakyNetwork } from '../../support/flaky-network.js';
import { changeUrl } from '../../support/mongodb/database.js';

export async function createReplicaSetProxy(url: string, hosts: readonly string[]): Promise<FlakyNetwork> {
  const proxyHosts = new Map<string, string>();
  const rewrite = (reply: Buffer): Buffer => {
    for (const [host, proxyHost] of proxyHosts)
      for (let at = reply.indexOf(host); at >= 0; at = reply.indexOf(host, at + 1))
        reply.write(proxyHost, at, 'latin1');
    return reply;
  };
  const proxies = await Promise.all(
    hosts.map(async (host) => {
      const proxy = await createFlakyNetwork(`mongodb://${host}`, rewrite);
      const proxyHost = new URL(proxy.url).host;
      // BSON stores the length of each string.
      if (proxyHost.length !== host.length) throw new Error(`${proxyHost} must be as long as ${host}.`);
      proxyHosts.set(host, proxyHost);
      return proxy;
    }),
  );
  const onAll = (method: 'refuse' | 'swallow' | 'restore') => (): void => {
    for (const proxy of proxies) proxy[method]();
  };
  return {
    url: changeUrl(url, { hosts: [...proxyHosts.values()].join() }),
    get ended() {
      return proxies.reduce((sum, { ended }) => sum + ended, 0);
    },
    refuse: onAll('refuse'),
    swallow: onAll('swallow'),
    restore: onAll('restore'),
    loseReplyTo: (request) => Promise.race(proxies.map((proxy) => proxy.loseReplyTo(request))),
    delay: (request) => Promise.race(proxies.map((proxy) => proxy.delay(request))),
    async close() {
      await Promise.all(proxies.map((proxy) => proxy.close()));
    },
  };
}
