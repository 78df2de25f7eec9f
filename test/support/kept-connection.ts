/**
 * Keeps one connection to the server between the tests of a spec file, for `migrated-database.ts`. A new connection would have to
 * load the server's catalogs before and after each test. `setup.ts` imports this file, so it must not load the driver, which a spec may mock.
 */
import type pg from 'pg';

let isKeeping = false;
let idle: pg.Client | undefined;

/** Returns the function that closes the kept connection. Later work gets a new connection each time. */
export function keepConnection(): () => Promise<void> {
  isKeeping = true;
  return async () => {
    isKeeping = false;
    await takeIdle()?.end();
  };
}

/** `work` has the connection to itself, and must leave no lock or setting in the session. */
export async function withKeptConnection<T>(
  createClient: () => pg.Client,
  work: (client: pg.Client) => Promise<T>,
): Promise<T> {
  const client = takeIdle() ?? (await connect(createClient()));
  try {
    const result = await work(client);
    if (isKeeping) idle ??= client;
    return result;
  } finally {
    if (idle !== client) await client.end();
  }
}

function takeIdle(): pg.Client | undefined {
  const client = idle;
  idle = undefined;
  return client;
}

async function connect(client: pg.Client): Promise<pg.Client> {
  client.on('error', () => {
    if (idle === client) idle = undefined;
  });
  await client.connect();
  return client;
}
