import { Column, Entity, PrimaryColumn } from 'typeorm';
import { SHOP_SCHEMA } from '../schemas.js';

/** An order in the shop's database. */
@Entity({ schema: SHOP_SCHEMA, name: 'order' })
export class Order {
  @PrimaryColumn('text')
  number!: string;

  @Column('text')
  customer!: string;

  /** The two-letter country code, which determines the tax rate. */
  @Column('text')
  country!: string;

  @Column('date')
  orderedOn!: string;

  /** The items as the customer wrote them: `2 x Espresso beans 1 kg @ 18.90; 1 x Burr grinder @ 129.00`. */
  @Column('text')
  items!: string;

  /** The job that builds the invoice. */
  @Column('uuid')
  invoiceJobId!: string;
}
