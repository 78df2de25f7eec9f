/** Keeps the data keys of the module option `encryption` in the table `data_key`. postgres-store.ts creates this class. */
import type { DataKeyStore, StoredDataKey } from '../../store/data-key-store.js';
import type { PostgresSession } from './session.js';
import type { MakeStatement } from './sql.js';

const selectKeys: MakeStatement = (schema) => ({
  text: `select k.id, k.generation::text, k.wrapped_by, k.wrapped from ${schema}.data_key k order by k.generation`,
});

const insertKey: MakeStatement = (schema) => ({
  text: `insert into ${schema}.data_key (id, generation, wrapped_by, wrapped) values ($1, $2::integer, $3, $4) on conflict do nothing`,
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
    await this.session.app(insertKey, [id, generation, wrappedBy ?? null, wrapped]);
  }

  async rewrap({ id, wrappedBy, wrapped }: Omit<StoredDataKey, 'generation'>): Promise<void> {
    await this.session.app(updateWrapping, [id, wrappedBy ?? null, wrapped]);
  }
}
