/**
 * Moves the hooks that TypeORM fires at the start of a transaction, for `data-source-transactions.ts`. The transaction of
 * a handler begins before the job's context is restored, but the app's subscribers need that context. Each hook fires once.
 */
import { dataSourceOf, type QueryRunnerShape, type SubscriberShape } from './typeorm.js';

interface Runner extends QueryRunnerShape {
  readonly manager: unknown;
  readonly broadcaster: { broadcast(event: string, ...rest: unknown[]): Promise<void> };
}

const HOOKS = ['beforeTransactionStart', 'afterTransactionStart'] as const;

/** Calls `start` without notifying the app's subscribers. Returns a function that notifies them, or undefined if there are none. */
export async function startWithoutHooks(
  given: object,
  start: () => Promise<void>,
): Promise<(() => Promise<void>) | undefined> {
  const runner = given as Runner;
  const all = dataSourceOf(runner)?.subscribers ?? [];
  const ofApp = all.filter((each) => !each.isOfRatchet && HOOKS.some((hook) => each[hook]));
  if (ofApp.length === 0) {
    await start();
    return undefined;
  }
  const { broadcaster } = runner;
  const broadcast = broadcaster.broadcast.bind(broadcaster);
  broadcaster.broadcast = (event, ...rest) =>
    event.endsWith('TransactionStart') ? Promise.resolve() : broadcast(event, ...rest);
  try {
    // Ratchet's own subscriber counts the levels of the transaction, in which `context.run` may already enqueue.
    await notify(
      all.filter((each) => each.isOfRatchet),
      runner,
    );
    await start();
  } finally {
    broadcaster.broadcast = broadcast;
  }
  return () => notify(ofApp, runner);
}

async function notify(subscribers: readonly SubscriberShape[], queryRunner: Runner): Promise<void> {
  const dataSource = dataSourceOf(queryRunner);
  const event = { dataSource, connection: dataSource, queryRunner, manager: queryRunner.manager };
  for (const hook of HOOKS) await Promise.all(subscribers.map(async (each) => each[hook]?.({ ...event })));
}
