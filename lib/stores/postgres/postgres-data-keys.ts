/** Keeps the data keys of the module option `encryption` in the table `data_key`. postgres-store.ts creates this class. */
import type { DataKeyStore, StoredDataKey } from '../../store/data-keys/data-key-store.js';
import { ownTransaction, type PostgresSession } from './session.js';
import type { MakeStatement } from './sql/statements.js';

const selectKeys: MakeStatement = (schema) => ({
  text: `select k.id, k.generation::text, k.wrapped_by, k.wrapped from ${schema}.data_key k order by k.generation, k.created_at, k.id`,
});

/** Makes concurrent inserts take turns. The timeout frees the lock if this process freezes. */
const lockKeys: MakeStatement = () => ({
  text: `select set_config('idle_in_transaction_session_timeout', '10s', true),
                pg_advisory_xact_lock(hashtext('nestjs-ratchet data keys'), $1::text::regclass::oid::integer)::text`,
});

const insertKey: MakeStatement = (schema) => ({
  text: `insert into ${schema}.data_key (id, generation, wrapped_by, wrapped) select $1::text, $2::integer, $3::text, $4::text
          where not exists (select from ${schema}.data_key where id = $1::text or generation = $2::integer)`,
});

const updateWrapping: MakeStatement = (schema) => ({
  text: `update ${schema}.data_key set wrapped_by = $2, wrapped = $3 where id = $1`,
});

export class PostgresDataKeys implements DataKeyStore {
  constructor(private readonly session: PostgresSession) {}

  async list(): Promise<readonly StoredDataKey[]> {
    const rows = await this.session.app(selectKeys, []);
    return rows.map((row) => ({
      id: row['id'] as string,
      generation: Number(row['generation']),
      wrappedBy: (row['wrapped_by'] as string | null) ?? undefined,
      wrapped: row['wrapped'] as string,
    }));
  }

  async add({ id, generation, wrappedBy, wrapped }: StoredDataKey): Promise<void> {
    const { session } = this;
    await ownTransaction(session, async (inside) => {
      await session.app(lockKeys, [`${session.schema}.data_key`], inside);
      await session.app(insertKey, [id, generation, wrappedBy ?? null, wrapped], inside);
    });
  }

  async rewrap({ id, wrappedBy, wrapped }: Omit<StoredDataKey, 'generation'>): Promise<void> {
    await this.session.app(updateWrapping, [id, wrappedBy ?? null, wrapped]);
  }
}
