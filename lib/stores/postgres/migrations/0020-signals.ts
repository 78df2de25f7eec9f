/**
 * The part of migration 20 that gives signals and waits a tenant. The empty string means no tenant. Names and keys stay as
 * they are, so an older node still wakes every job that a signal may reach. `signal_tenant` leaves out the sender `OPERATOR`.
 */
export const SIGNALS = `
alter table $schema$.step_wait add column if not exists tenant text collate "C" not null default '', add column if not exists per_tenant boolean not null default false;
drop index $schema$.step_wait_signal;
create index if not exists step_wait_signal on $schema$.step_wait (signal, key, tenant, job_id) where signal is not null;
create index if not exists step_wait_of_tenants on $schema$.step_wait (signal, key, job_id) where tenant <> '';

alter table $schema$.signal add column if not exists tenant text collate "C" not null default '', add column if not exists per_tenant boolean not null default false;
create index if not exists signal_tenant on $schema$.signal (tenant) where tenant <> '' and ascii(tenant) <> 31;
alter table $schema$.signal_news add column if not exists tenant text collate "C" not null default '';
`;
