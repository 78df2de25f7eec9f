/**
 * Keeps `ClsGuard` and `ClsInterceptor` of any copy of nestjs-cls from replacing the store of a job, for `fromCls`. Both
 * start an empty store. The code that an app has added in a subclass must still run, and requests must notice nothing.
 */
import 'reflect-metadata';
import type { CallHandler } from '@nestjs/common';
import { CONTEXT_TYPE } from '../jobs/definition/job-hooks.js';
import { at } from '../support/input/shapes.js';

type Method = (this: unknown, context: unknown, next: CallHandler) => unknown;

/** `token` names the options that the class injects. Unlike the name of the class, it survives a minifier. */
const KINDS = [
  { method: 'canActivate', token: 'ClsGuardOptions', pass: () => Promise.resolve(true) },
  { method: 'intercept', token: 'ClsInterceptorOptions', pass: (next: CallHandler) => next.handle() },
];

type Kind = (typeof KINDS)[number];

const bypassedPrototypes = new WeakSet();

/**
 * Returns true if a job can skip the enhancer, because only nestjs-cls has written its method. For a subclass with its own
 * method, this makes the call of `super` pass.
 *
 * @param hasJobStore - True if the current store was created for a job.
 */
export function disarmEnhancer(enhancer: object, hasJobStore: () => boolean): boolean {
  const kinds = KINDS.filter(({ method }) => method in enhancer);
  const skippable = kinds.filter((kind) => {
    const prototype = prototypeOfCls(enhancer, kind);
    if (!prototype) return false;
    if (Reflect.get(enhancer, kind.method) === Reflect.get(prototype, kind.method)) return true;
    bypassInJobs(prototype, kind, hasJobStore);
    return false;
  });
  return kinds.length > 0 && skippable.length === kinds.length;
}

/** Returns the prototype of the enhancer's base class, if nestjs-cls has declared that class. */
function prototypeOfCls(object: object, kind: Kind): object | undefined {
  const parent = Reflect.getPrototypeOf(object);
  if (!parent) return undefined;
  if (Reflect.getPrototypeOf(parent) !== null) return prototypeOfCls(parent, kind);
  if (!Object.hasOwn(object, kind.method)) return undefined;
  const injected: unknown = Reflect.getOwnMetadata('self:paramtypes', object.constructor);
  const first = at(injected, '0', 'param');
  const token = typeof first === 'symbol' ? first.description : first;
  return at(injected, 'length') === 1 && token === kind.token ? object : undefined;
}

function bypassInJobs(prototype: object, { method, pass }: Kind, hasJobStore: () => boolean): void {
  if (bypassedPrototypes.has(prototype)) return;
  bypassedPrototypes.add(prototype);
  const original = Reflect.get(prototype, method) as Method;
  const value: Method = function (context, next) {
    // A call of `getType()` would count as a sign that the app's interceptor knows about jobs.
    const isJob = at(context, 'contextType') === CONTEXT_TYPE && hasJobStore();
    return isJob ? pass(next) : original.call(this, context, next);
  };
  Reflect.defineProperty(prototype, method, { value });
}
