import { Injectable } from '@nestjs/common';
import { InjectRepository } from '@nestjs/typeorm';
import { Repository } from 'typeorm';
import { Order } from './order.entity.js';

/** The digits for quantities that customers write as words. */
const WORDS: Record<string, string> = { one: '1', two: '2', three: '3', four: '4', five: '5', six: '6' };

/** Simulates an employee who corrects an order that could not be parsed. */
@Injectable()
export class OrderDesk {
  constructor(@InjectRepository(Order) private readonly orders: Repository<Order>) {}

  /** Replaces quantities that are written as words with digits. Returns true if the order was changed. */
  async fix(order: Order): Promise<boolean> {
    const items = order.items.replace(/(^|; *)([a-z]+) x /g, (line, start: string, word: string) => {
      const digits = WORDS[word];
      return digits === undefined ? line : `${start}${digits} x `;
    });
    if (items === order.items) return false;
    await this.orders.update(order.number, { items });
    return true;
  }
}
