/** Declares the types of require-plugin.cjs, which transaction-host.ts imports. */
export function requirePlugin():
  | { TransactionHost: { getInstance(name?: string): { tx: unknown }; _instanceMap?: { size: number } } }
  | undefined;
