/**
 * The web dashboard and its JSON API. Use `RatchetDashboardModule` to mount the dashboard on your app's HTTP server, or
 * `serveDashboard` to start a separate server.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/dashboard
 */
export { basicAuthGuard, type BasicAuthUser } from './basic-auth.js';
export type {
  DashboardAction,
  DashboardGuard,
  DashboardGuardContext,
  DashboardGuardFunction,
  DashboardJob,
  DashboardRequest,
  DashboardVerdict,
} from './guard.js';
export {
  type RatchetDashboardAsyncOptions,
  RatchetDashboardModule,
  type RatchetDashboardOptions,
} from './ratchet-dashboard.module.js';
export { type ServedDashboard, serveDashboard, type ServeDashboardOptions } from './standalone.js';
