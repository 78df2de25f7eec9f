/**
 * Finds the copies of nestjs-cls and its transactional plugin that the app uses. `fromCls` calls this when an app boots.
 *
 * From nestjs-cls 7 and the plugin's version 4 on, `import` and `require` load separate copies, and Ratchet may have loaded the other copy
 * than the app. The copies share the current store. They do not share their classes, proxy providers or transaction hosts.
 */
import * as importedCls from 'nestjs-cls';
import { hasMethods } from '../support/input/shapes.js';
import { type HostClass, requireCls } from './require-packages.cjs';

/** The app's copy of nestjs-cls. */
export let appCls: ReturnType<typeof requireCls> = importedCls;

/** The app's class `TransactionHost`. Undefined until an app with the plugin has booted. */
export let appHostClass: HostClass | undefined;

/** @param classes - The classes of the app's providers. */
export function noteAppCopies(classes: readonly { readonly name: string }[]): void {
  const services = classes.filter(({ name }) => name === 'ClsService');
  if (services.length > 0) appCls = services.includes(importedCls.ClsService) ? importedCls : requireCls();
  appHostClass = classes.find(isHostClass) ?? appHostClass;
}

function isHostClass(candidate: { readonly name: string }): candidate is HostClass {
  return candidate.name === 'TransactionHost' && hasMethods(candidate, 'getInstance');
}
