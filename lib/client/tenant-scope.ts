import { tenantOf } from '../jobs/job-extras.js';
import { requireTenant, type TenantId } from '../jobs/tenants.js';
import type { JobQuery } from '../store/jobs/job-control.js';
import type { JobSchedulerParts } from './job-scheduler-parts.js';

export function partsForTenant(parts: JobSchedulerParts, id: TenantId): JobSchedulerParts {
  const maker = parts.maker.forTenant(id);
  const tenant = requireTenant('', id);
  const { store, steps } = parts;
  const own = (query: JobQuery): JobQuery => ({ ...query, tenant, ...((query.tenant ?? tenant) !== tenant && { ids: [] }) });
  const owns = async (id: string) => (await store.count({ ids: [id], tenant })) > 0;
  return {
    ...parts,
    maker,
    steps: steps && { ...steps, maker },
    store: {
      features: store.features,
      get: (id) => store.get(id).then((job) => (tenantOf(job?.metadata) === tenant ? job : undefined)),
      executions: async (id, last) => ((await owns(id)) ? store.executions(id, last) : []),
      cancel: async (id) => ((await owns(id)) ? store.cancel(id) : { outcome: 'not_found' }),
      redrive: async (id) => ((await owns(id)) ? store.redrive(id) : { outcome: 'not_found' }),
      find: (query, page) => store.find(own(query), page),
      count: (query) => store.count(own(query)),
      control: (action, query, ...rest) => store.control(action, own(query), ...rest),
      countControllable: (action, query) => store.countControllable(action, own(query)),
      discard: (query, ...rest) => store.discard!(own(query), ...rest),
      cancelWithin: store.cancelWithin && ((query, tx) => store.cancelWithin!(own(query), tx)),
    },
  };
}
