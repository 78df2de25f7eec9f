/**
 * The services that the steps call. The stock is a real table. The bank, the mailer and the printer only print what
 * they would do.
 */
import { Inject, Injectable } from '@nestjs/common';
import { type EntityManager } from 'typeorm';

export interface Order {
  readonly id: string;
  readonly cents: number;
  readonly items: readonly string[];
}

export const SAY = Symbol('SAY');

/** The only schemas that this sample touches. */
const APP_SCHEMA = 'ratchet_sample_stock';
export const ENGINE_SCHEMA = 'ratchet_sample_order';

/** Recreates the tables on each run. */
export async function resetTables(manager: EntityManager): Promise<void> {
  await manager.query(`
    drop schema if exists ${APP_SCHEMA}, ${ENGINE_SCHEMA} cascade;
    create schema ${APP_SCHEMA};
    create table ${APP_SCHEMA}.stock (item text primary key, count integer not null check (count >= 0));
    insert into ${APP_SCHEMA}.stock values ('grinder', 5), ('kettle', 5), ('scale', 5)`);
}

export async function stockOf(manager: EntityManager): Promise<string> {
  const rows = await manager.query<{ item: string; count: number }[]>(
    `select * from ${APP_SCHEMA}.stock order by item`,
  );
  return rows.map(({ item, count }) => `${item} ${count}`).join(', ');
}

@Injectable()
export class Shop {
  /**
   * The charges by idempotency key, as a real bank stores them. A step that runs again after a crash does not charge
   * twice.
   */
  readonly #charges = new Map<string, { id: string }>();

  constructor(@Inject(SAY) private readonly say: (line: string) => void) {}

  charge({ id, cents }: Order, idempotencyKey: string): { id: string } {
    const known = this.#charges.get(idempotencyKey);
    if (known) return known;
    const charge = { id: `ch_${this.#charges.size + 1}` };
    this.#charges.set(idempotencyKey, charge);
    this.say(`${id}: charged EUR ${(cents / 100).toFixed(2)} as ${charge.id}`);
    return charge;
  }

  refund({ id }: Order, chargeId: string): void {
    this.say(`${id}: refunded ${chargeId}`);
  }

  async reserve({ id, items }: Order, transaction: EntityManager): Promise<void> {
    await add(-1, items, transaction);
    this.say(`${id}: reserved ${items.join(', ')}`);
  }

  async putBack({ id, items }: Order, transaction: EntityManager): Promise<void> {
    await add(1, items, transaction);
    this.say(`${id}: put back ${items.join(', ')}`);
  }

  askForReview({ id }: Order, customer: string): void {
    this.say(`${id}: asked ${customer} for a review`);
  }

  printLabel(item: string): void {
    this.say(`printed the label of the ${item}`);
  }
}

async function add(count: number, items: readonly string[], transaction: EntityManager): Promise<void> {
  await transaction.query(`update ${APP_SCHEMA}.stock set count = count + $1 where item = any ($2)`, [
    count,
    items,
  ]);
}
