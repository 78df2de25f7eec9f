/** One line of an order. Amounts are whole cents, to avoid floating-point rounding errors. */
export interface OrderItem {
  readonly quantity: number;
  readonly article: string;
  readonly unitCents: number;
}

/**
 * Parses a string such as `2 x Espresso beans 1 kg @ 18.90; 1 x Burr grinder @ 129.00`. Throws an error that quotes the
 * first invalid item.
 */
export function parseItems(text: string): OrderItem[] {
  return text.split(';').map((line) => {
    const match = /^(\d+) x (.+) @ (\d+)\.(\d\d)$/.exec(line.trim());
    if (!match) throw new Error(`"${line.trim()}" is not a valid item (expected: 2 x Article @ 9.99)`);
    const [, quantity, article = '', whole, cents] = match;
    return { quantity: Number(quantity), article, unitCents: Number(whole) * 100 + Number(cents) };
  });
}
