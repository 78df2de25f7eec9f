/** Stores the pins of claimed jobs, for `JobRecords.pinPayloads`. The metadata must change as it does in `withPins`. */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { ClaimPins } from '../../../store/jobs/job-records.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { PostgresSession } from '../session.js';
import { requireGeneration } from '../sql/generation.js';
import { STATUS } from '../sql/job-codes.js';
import type { MakeStatement } from '../sql/statements.js';
import { extrasIn, withExtrasIn } from '../sql/stored-extras.js';

/** `$1` is the claims as JSON. A locked job is skipped, because the other jobs of the request wait for this write. */
const update: MakeStatement = (schema) => ({
  text: `
update ${schema}.job j
   set metadata = ${withExtrasIn('j.metadata', `${extrasIn('j.metadata')} || jsonb_build_object('pins', a.pins)`)}
  from json_to_recordset($1::text::json) as a (id uuid, "claimSeq" bigint, pins text)
 where ${requireGeneration(schema)} and j.id = any (array[a.id]) and j.claim_seq = a."claimSeq" and j.status = ${STATUS.running}
   and (select true from ${schema}.job l where l.id = a.id limit 1 for no key update skip locked)
returning j.id, j.claim_seq::text as seq`,
});

export async function pinPayloads(
  session: PostgresSession,
  claims: readonly ClaimPins[],
): Promise<readonly ClaimRef[]> {
  // The handlers may be using all connections of the app's pool.
  const rows = await session.service(update, [jsonText(claims)]);
  return rows.map((row) => ({ id: row['id'] as string, claimSeq: row['seq'] as string }));
}
