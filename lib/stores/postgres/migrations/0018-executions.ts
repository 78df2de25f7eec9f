/**
 * The part of migration 18 for `expiresIn`, which counts from a job's first due time. A retry, a snooze or a crash
 * moves `scheduled_at`, and then keeps the earlier value in `first_due_at`. So an insert does not write the column. A
 * redrive leaves the column empty, which starts the time again.
 */
export const EXECUTIONS = `
alter table $schema$.job add column first_due_at timestamptz;
`;
