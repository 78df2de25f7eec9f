/**
 * Makes an insert fail if its job has been restored from the spool. A statement can sit in a socket through an outage,
 * and reach the server after the restored job has ended. Only apps with a spool send these variants.
 */
import type { NewJob } from '../../../store/jobs/new-job.js';
import { RECEIPT_PREFIX } from '../../../store/jobs/spooled-job.js';
import type { MakeStatement } from './statements.js';

const variants = new WeakMap<MakeStatement, MakeStatement>();

/** Returns the arguments for sending an insert of these jobs. `make` must use exactly the given parameters. */
export function withReceiptFence(
  jobs: readonly NewJob[],
  make: MakeStatement,
  parameters: readonly unknown[],
): [MakeStatement, readonly unknown[]] {
  const keys = jobs.filter((job) => job.mayBeSpooled).map(({ id }) => RECEIPT_PREFIX + id);
  const variant = variants.get(make) ?? fenced(make, parameters.length + 1);
  variants.set(make, variant);
  return [variant, [...parameters, `{${keys.join()}}`]];
}

/** Copying a receipt violates its primary key. Without a receipt, the fence costs one index lookup and writes nothing. */
function fenced(make: MakeStatement, position: number): MakeStatement {
  return (schema) => {
    const { name, text } = make(schema);
    const fence = `with receipt_fence as (
  insert into ${schema}.idempotency_key (key, job_id, expires_at)
  select key, job_id, expires_at from ${schema}.idempotency_key where key = any ($${position}::text[])
)`;
    const rest = text.trimStart();
    return {
      // The name must differ from the original's, and PostgreSQL reads only 63 characters of it.
      ...(name && { name: `ratchet-sp-${name.replace(/^ratchet-(insert-)?/, '')}` }),
      text: rest.startsWith('with ') ? `${fence},${rest.slice('with'.length)}` : `${fence}\n${rest}`,
    };
  };
}
