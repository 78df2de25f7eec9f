/** The faults of the mix that only PostgreSQL has: lost sessions, a read-only database, too few connections, and restarts. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type TestDatabase } from '../support/database.js';
import { GRACE_MS } from './chaos-fixture.js';
import { LimitedRole } from './limited-role.js';
import { type Action, type Scene, type StoreFaults } from './mix.js';
import { Network } from './network.js';
import { type OwnServer } from './own-server.js';

export class PostgresFaults implements StoreFaults {
  private constructor(
    private readonly database: TestDatabase,
    private readonly role: LimitedRole,
    private readonly server: OwnServer | undefined,
  ) {}

  /** @param server - Restarts are among the faults if the server is the test's own. */
  static async on(database: TestDatabase, server: OwnServer | undefined): Promise<PostgresFaults> {
    return new PostgresFaults(database, await LimitedRole.on(database), server);
  }

  createNetwork(): Promise<Network> {
    return Network.to(this.role.url);
  }

  actions(scene: Scene): Action[] {
    const { server } = this;
    const actions: Action[] = [
      ['deafen', () => scene.cut('listener')],
      ['sever sessions', () => this.#sever()],
      ['read-only', () => this.#readOnly(scene)],
      ['exhaust the pool', () => this.#exhaust(scene)],
    ];
    if (server) actions.push(['restart the database', () => restart(server, scene)]);
    return actions;
  }

  close(): Promise<void> {
    return this.role.drop();
  }

  async #sever(): Promise<void> {
    await this.database.terminateBackends().catch(() => 0);
  }

  async #readOnly({ random }: Scene): Promise<void> {
    const { database } = this;
    const set = (what: string): Promise<unknown> =>
      database.query(`begin read write; alter database ${database.name} ${what}; commit`);
    await set('set default_transaction_read_only = on');
    await this.#sever();
    await sleep(random.between(200, 2_000));
    await set('reset default_transaction_read_only');
    await this.#sever();
  }

  /** The connections that the server has for nodes, some or all of them; or those of the application that enqueues. */
  async #exhaust({ random, nodes, app }: Scene): Promise<void> {
    const ms = random.between(0.2, 2.5) * GRACE_MS;
    // All or none of the nodes' needs, or something in between, for which they compete.
    const left = random.integer(0, 3 * nodes);
    if (random.next() < 0.3) return app.withoutConnections?.(() => sleep(ms));
    await this.role.exhaust(left);
    await sleep(ms);
    await this.role.relieve();
  }
}

async function restart(server: OwnServer, { random }: Scene): Promise<void> {
  await server.stop(random.one(['fast', 'immediate']));
  await sleep(random.between(0, 2_000));
  await server.start();
}
