/** The errors about nodes, buckets, events and the store. row.ts explains the format. */
import { StoreError } from '../store-error.js';
import { showValue, wrongValue } from '../wording.js';
import { type ErrorTable, UNAVAILABLE } from './row.js';

export const NODE_ERRORS = {
  /**
   * An argument of `RatchetBuckets` is invalid.
   *
   * Nothing was changed.
   */
  INVALID_BUCKET_ARGUMENT: {
    name: 'InvalidBucketArgumentError',
    describe: (call: string, argument: string, value: unknown, allowed: string) => ({
      text: `${call}: ${argument} ${wrongValue(value, allowed)}`,
      fields: {
        /** The method that was called, such as `drainBucket` or `moveLane`. */
        call,
        /** The invalid argument, such as `lane`, `from` or `options.priority`. */
        argument,
        value,
        allowed,
      },
    }),
  },
  /**
   * No bucket has this id.
   *
   * The bucket never existed, or its node has removed it.
   */
  BUCKET_NOT_FOUND: {
    name: 'BucketNotFoundError',
    describe: (bucket: string) => ({
      text:
        `drainBucket: There is no bucket with the id ${showValue(bucket)}. ` +
        'It never existed, or its node has removed it. Call RatchetBuckets.list() to see the current buckets.',
      fields: { bucket },
    }),
  },
  /**
   * No registered node has this id.
   *
   * The node never existed, has left the cluster, or was declared dead.
   */
  NODE_NOT_FOUND: {
    name: 'NodeNotFoundError',
    describe: (call: string, node: string) => ({
      text:
        `${call}: There is no node with the id ${showValue(node)}. It was never registered, has left ` +
        'the cluster, or was declared dead. Call RatchetMonitor.nodes() to see the current nodes.',
      fields: { call, node },
    }),
  },
  /** The node was drained manually, so it cannot open a bucket. Call `buckets.undrainNode`, or restart the node. */
  NODE_CORDONED: {
    name: 'NodeCordonedError',
    describe: (node: string) => ({
      text:
        `Node ${showValue(node)} was drained manually, so it cannot open a bucket. ` +
        `Call RatchetBuckets.undrainNode(${showValue(node)}) to let it run jobs again.`,
      fields: { node },
    }),
  },
  /** `RatchetEvents.on` was called with an unknown event name. See docs/metrics.md#events. */
  UNKNOWN_EVENT: {
    name: 'UnknownEventError',
    describe: (event: unknown, near: string | undefined, known: readonly string[]) => ({
      text:
        `RatchetEvents.on: There is no event named ${showValue(event)}. ` +
        (near ? `Did you mean '${near}'?` : `The events are ${known.join(', ')}.`),
      fields: { event },
    }),
  },
  /** The listener passed to `RatchetEvents.on` is not a function. */
  INVALID_LISTENER: {
    name: 'InvalidListenerError',
    describe: (event: string, listener: unknown) => ({
      text:
        `RatchetEvents.on('${event}'): The listener ` +
        wrongValue(listener, 'a function that takes the event'),
      fields: { event },
    }),
  },
  /** The app uses a feature that its store does not support. See docs/stores.md. */
  STORE_UNSUPPORTED: {
    name: 'StoreCapabilityError',
    describe: (
      store: string,
      /** The feature that the app used, such as `the option transaction`. */
      feature: string,
      /** What the store lacks, such as `transactions`. The message shows it after "a store with". */
      part: string,
    ) =>
      `${feature} needs a store with ${part}, but the ${store} store has none. ` +
      `Use another store, or do not use ${feature}.`,
  },
  /**
   * Another process has registered with the same `nodeId`, or the node's registration was deleted. Give each process a
   * unique id.
   */
  NODE_DEPOSED: {
    name: 'NodeDeposedError',
    describe: (id: string, by: { readonly host: string; readonly pid: number } | undefined) => {
      const other = by
        ? `is now registered by another process (host ${by.host}, pid ${String(by.pid)})`
        : 'is no longer registered. Another process used the same id and has left since, ' +
          'or the row of the node was deleted';
      return {
        text: `Node "${id}" ${other}. Give each process a unique nodeId.`,
        fields: {
          /**
           * The process that now has the id. `undefined` if that process has already left, or if the registration was
           * deleted.
           */
          by,
        },
      };
    },
  },
  /** The store was used while it was closed, usually after `app.close()`. */
  STORE_CLOSED: {
    name: 'StoreClosedError',
    http: UNAVAILABLE,
    describe: () => 'The job store is closed. Ratchet cannot be used after the application has shut down.',
  },
  STORE_FAULT: { class: StoreError },
} satisfies ErrorTable;
