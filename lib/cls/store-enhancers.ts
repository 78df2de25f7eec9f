/**
 * Recognizes `ClsGuard` and `ClsInterceptor` of any copy of nestjs-cls, for `fromCls`. Both start an empty store, which
 * would replace the values that a job has restored. No guard with code of the app may ever match, because it would be skipped.
 */
import 'reflect-metadata';
import { at } from '../support/input/shapes.js';

/** The tokens of the options that the two classes inject. Unlike the names of the classes, they survive a minifier. */
const OPTION_TOKENS = { canActivate: 'ClsGuardOptions', intercept: 'ClsInterceptorOptions' };

/** True for the two classes, and for a subclass that keeps their method. */
export function startsEmptyStore(enhancer: object): boolean {
  const methods = Object.entries(OPTION_TOKENS).filter(([method]) => method in enhancer);
  return methods.length > 0 && methods.every(([method, token]) => isDeclaredByCls(enhancer, method, token));
}

function isDeclaredByCls(object: object, method: string, token: string): boolean {
  const parent = Reflect.getPrototypeOf(object);
  if (!parent) return false;
  if (!Object.hasOwn(object, method)) return isDeclaredByCls(parent, method, token);
  if (Reflect.getPrototypeOf(parent) !== null) return false;
  const injected: unknown = Reflect.getOwnMetadata('self:paramtypes', object.constructor);
  const first = at(injected, '0', 'param');
  return at(injected, 'length') === 1 && (typeof first === 'symbol' ? first.description : first) === token;
}
