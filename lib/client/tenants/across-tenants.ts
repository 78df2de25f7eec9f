/** Frees a service from the caller's tenant, for the operator and the dashboard. Both may be called behind middleware that sets a tenant. */

/** A test may have replaced the provider with a mock that lacks `forAllTenants`. The app must then still boot. */
export function acrossTenants<Service extends { forAllTenants?(): Service }>(service: Service): Service {
  return service.forAllTenants?.() ?? service;
}
