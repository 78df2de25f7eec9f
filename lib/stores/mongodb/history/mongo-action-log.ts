/** Implements `ActionLog` for MongoDB. A TTL index deletes an action after 90 days. */
import type { Collection } from 'mongodb';
import type { OperatorActedEvent } from '../../../events/ratchet-event-map.js';
import type { ActionLog, LoggedAction } from '../../../store/operations/action-log.js';
import type { Database } from '../database.js';

export class MongoActionLog implements ActionLog {
  readonly #actions: Collection<LoggedAction & { readonly _id: string; readonly tenant?: string }>;

  constructor(private readonly database: Database) {
    this.#actions = database.collection('operator_action');
  }

  async record(
    id: string,
    { via, kind, actor, sentence }: OperatorActedEvent,
    tenant?: string,
  ): Promise<void> {
    const { database } = this;
    await database.request('app', () =>
      this.#actions.replaceOne(
        { _id: id },
        { at: database.now, via, kind, actor, sentence, tenant },
        { upsert: true },
      ),
    );
  }

  async removeTenant(tenant: string): Promise<number> {
    return (await this.database.request('app', () => this.#actions.deleteMany({ tenant }))).deletedCount;
  }

  latest(limit: number): Promise<readonly LoggedAction[]> {
    return this.database.request('app', () =>
      this.#actions
        .find<LoggedAction>({}, { projection: { _id: 0, tenant: 0 }, sort: { at: -1, _id: -1 }, limit })
        .toArray(),
    );
  }
}
