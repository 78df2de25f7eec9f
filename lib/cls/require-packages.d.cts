/** Declares the types of require-packages.cjs. */
import type * as Cls from 'nestjs-cls';

/** The static side of the plugin's `TransactionHost`. */
export interface HostClass {
  readonly name: string;
  readonly _instanceMap?: { size: number };
  getInstance(name?: string): { tx: unknown };
}

export function requirePlugin(): { TransactionHost: HostClass } | undefined;

export function requireCls(): typeof Cls;
