/** Stores the tenant of a batch and of an operator's action, because both can outlive all of their jobs. */
export const TENANT_OWNERS = `
alter table $schema$.batch add column if not exists tenant text;
create index if not exists batch_tenant on $schema$.batch (tenant) where tenant is not null;
alter table $schema$.operator_action add column if not exists tenant text;
`;
