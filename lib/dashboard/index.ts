/**
 * The dashboard: a page and its JSON API, on the app's HTTP server or on a small one of its own.
 *
 * @packageDocumentation
 */
export { basicAuthGuard, type BasicAuthUser } from './basic-auth.js';
export type {
  DashboardGuard,
  DashboardGuardContext,
  DashboardGuardFunction,
  DashboardRequest,
  DashboardVerdict,
} from './guard.js';
export {
  type RatchetDashboardAsyncOptions,
  RatchetDashboardModule,
  type RatchetDashboardOptions,
} from './ratchet-dashboard.module.js';
export { type ServedDashboard, serveDashboard, type ServeDashboardOptions } from './standalone.js';
