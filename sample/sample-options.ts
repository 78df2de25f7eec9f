import { isatty } from 'node:tty';
import { parseArgs } from 'node:util';

/** The sample's command-line options. `npm start -- --help` lists them. */
export class SampleOptions {
  constructor(
    /** Delete the data of earlier runs before starting. */
    readonly reset: boolean,
    /** The tax service's response time in milliseconds. This delay gives you time to kill the sample while it runs. */
    readonly taxLatencyMs: number,
    /** Where the embedded PostgreSQL keeps its data. Not used with DATABASE_URL. */
    readonly dataDir: string,
    /** The CSV file to import. */
    readonly ordersFile: string,
    /** The folder that the invoices are written to. */
    readonly outputDir: string,
    /** Keep the shop and its dashboard open until Ctrl+C. */
    readonly stay = false,
  ) {}
}

export const USAGE = `
npm start                  import the orders, build an invoice for each, show what happened
npm start -- --reset       delete the data of earlier runs first
npm start -- --stay        keep working for the dashboard until Ctrl+C (the default in a terminal)
npm start -- --once        end when the invoices are built (the default without a terminal)
npm start -- --fast        skip the delays that make the sample slow enough to watch
npm start -- --orders FILE which orders to import (sample/data/orders.csv)
npm start -- --data DIR    where the embedded PostgreSQL keeps its data (.ratchet/sample)
npm start -- --output DIR  where the invoices go (sample/output)

DATABASE_URL=postgres://… uses your PostgreSQL. The sample uses only its own two schemas:
sample_shop and sample_ratchet.

COORDINATOR_URL=redis://…, nats://…, amqp://… or stomp://… sends the wakeups through that broker.
`;

/** Parses the command line. Returns `undefined` if the user asked for help, and throws on an unknown flag. */
export function readOptions(argv: readonly string[]): SampleOptions | undefined {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      reset: { type: 'boolean', default: false },
      stay: { type: 'boolean', default: false },
      once: { type: 'boolean', default: false },
      fast: { type: 'boolean', default: false },
      orders: { type: 'string', default: 'sample/data/orders.csv' },
      data: { type: 'string', default: '.ratchet/sample' },
      output: { type: 'string', default: 'sample/output' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (values.help) return undefined;
  const isWatched = isatty(0) && isatty(1) && !process.env['CI'];
  const stay = !values.once && (values.stay || isWatched);
  return new SampleOptions(
    values.reset,
    values.fast ? 60 : 450,
    values.data,
    values.orders,
    values.output,
    stay,
  );
}
