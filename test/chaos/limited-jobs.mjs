/** The jobs of limits-mix.ts, for the test's process and for its nodes, each of which has a copy of the library of its own. */
export function defineLimitedJobs({ defineJob, defineLimit }, isOrderedOnly = false) {
  const Customer = defineLimit('customer', { concurrency: { limit: 1, key: ({ customer }) => customer } });
  const Api = defineLimit('api', { concurrency: 4 });
  const Tenant = defineLimit('tenant', { concurrency: { limit: 3, key: ({ tenant }) => tenant } });
  const Mail = defineLimit('mail', { rateLimit: { max: 15, duration: 500 } });
  const Sms = defineLimit('sms', { rateLimit: { max: 3, duration: 300, key: ({ tenant }) => tenant } });
  const retries = { maxRetries: 50, backoff: { type: 'fixed', delay: 20, jitter: 0 } };
  const job = (name, ...limits) => defineJob(`limited.${name}`, { ...retries, limits });
  if (isOrderedOnly) return [job('customer', Customer), job('invoice', Customer)];
  return [
    job('customer', Customer),
    job('api', Api),
    job('tenant', Tenant),
    job('mail', Mail),
    job('sms', Sms),
    job('api-tenant', Api, Tenant),
    job('all', Customer, Api, Tenant, Mail),
    defineJob('limited.plain', retries),
  ];
}
