/** Runs the example of docs/coordinators.md, which uses only public exports, through the contract. */
// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { pathToFileURL } from 'node:url';
import type { BrokerCoordinator, BrokerOptions } from 'nestjs-ratchet';
import { describeCoordinatorContract } from 'nestjs-ratchet/testing';
import { Parties } from '../../unit/brokers/parties.js';
import { createTestDatabase } from '../../support/database.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { snippetsOf, writeSnippets } from '../../unit/docs/markdown.js';

// This keeps the log lines of the outages out of the test's output.
new Parties();

describeCoordinatorContract(
  "the manual's NotifyCoordinator",
  async () => {
    const files = writeSnippets(snippetsOf('docs/coordinators.md', 'ts'), 'coordinator');
    const path = files.find(({ fileName }) => fileName === 'notify-coordinator.ts')?.path ?? 'missing';
    const { NotifyCoordinator } = (await import(pathToFileURL(path).href)) as {
      NotifyCoordinator: new (url: string, options: BrokerOptions) => BrokerCoordinator;
    };
    const database = await createTestDatabase();
    const proxy = await createTcpProxy(database.url);
    return {
      create: () => new NotifyCoordinator(proxy.url, { pingInterval: 200 }),
      cutTransport() {
        proxy.refuse(true);
        proxy.cut();
      },
      restoreTransport: () => proxy.refuse(false),
      async close() {
        await proxy.close();
        await database.drop();
      },
    };
  },
  { canBeCut: true },
);
