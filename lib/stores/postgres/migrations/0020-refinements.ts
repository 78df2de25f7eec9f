/** Assembles migration 20 from its parts. Each part is one topic, and no two parts write the same function. */
import { ADMIT_CLAIMS } from './0020-admit-claims.js';
import { ADMIT_PARALLEL } from './0020-admit-parallel.js';
import { ADMIT_PERMITS } from './0020-admit-permits.js';
import { ADMIT_RIVALS } from './0020-admit-rivals.js';
import { ADMIT_TERMS } from './0020-admit-terms.js';
import { ADMIT } from './0020-admit.js';
import { FAILURE_JOBS } from './0020-failure-jobs.js';
import { KEY_NAMES } from './0020-key-names.js';
import { KEY_NUMBERS } from './0020-key-numbers.js';
import { LAST_SUCCESS } from './0020-last-success.js';
import { LOCKS } from './0020-locks.js';
import { MERGE } from './0020-merge.js';
import { NODE_FEATURES } from './0020-node-features.js';
import { ORDER_KEY } from './0020-order-key.js';
import { PARTITIONS } from './0020-partitions.js';
import { SIGNALS } from './0020-signals.js';
import { SUPERSEDED, SUPERSEDED_TRIGGERS } from './0020-superseded.js';
import { TENANT_KEYS } from './0020-tenant-keys.js';
import { PAST_TENANT_INDEXES, TENANT_INDEXES } from './0020-tenant-indexes.js';
import { TENANT_OWNERS } from './0020-tenant-owners.js';
import type { Migration } from './migration.js';

const KEY_FUNCTIONS = 'has_tenant_keys, job_owner, is_held_in_scope, context_tenant, twin_key, take_key';

/** Only a role that may delete jobs is a worker or an operator, so only such a role may write the new tables. */
const GRANTS = `
create function $schema$.carry_grants() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  execute (
    select coalesce(string_agg(format('grant %s to %s', g.what, case a.grantee when 0 then 'public' else a.grantee::regrole::text end), ';'), '')
      from (select coalesce(relacl, acldefault('r', relowner)) from pg_class where oid = 'job'::regclass
            union all select coalesce(proacl, acldefault('f', proowner)) from pg_proc where oid = '_enqueue_job(text, jsonb, jsonb)'::regprocedure) o (acl), aclexplode(o.acl) a
      join (values ('SELECT', 'select on queue_rule, job_scope, debounce_failure, schedule_success'), ('EXECUTE', 'execute on function place_jobs(uuid[])'),
                   ('INSERT', 'execute on function ${KEY_FUNCTIONS}'), ('EXECUTE', 'execute on function ${KEY_FUNCTIONS}'),
                   ('DELETE', 'execute on function last_success(text, text)'),
                   ('DELETE', 'select, insert, update, delete on queue_rule, job_scope, debounce_failure, schedule_success')) g (held, what) on g.held = a.privilege_type
     where pg_get_userbyid(a.grantee) <> current_user
       and not (g.held = 'EXECUTE' and has_function_privilege('public', 'place_jobs(uuid[])', 'execute')));
  -- A role that may call "admit" must be able to call its parts.
  execute (
    select coalesce(string_agg(format('grant execute on function %s to %s', part.oid::regprocedure, case a.grantee when 0 then 'public' else a.grantee::regrole::text end), ';'), '')
      from pg_proc whole, aclexplode(coalesce(whole.proacl, acldefault('f', whole.proowner))) a, pg_proc part
     where whole.proname = 'admit' and 'job[]'::regtype = any (whole.proallargtypes)
       and (part.proargtypes[0] = 'admission_state'::regtype or part.oid in ('is_in_key_queue(job)'::regprocedure, 'key_queue_position(job)'::regprocedure))
       and not has_function_privilege('public', part.oid, 'execute'));
end
$ratchet$;
select $schema$.carry_grants();
drop function $schema$.carry_grants();
`;

const LANDMARK = `
-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.
create or replace function $schema$.has_migration_20() returns boolean language sql immutable return true;
`;

export const refinements: Migration = {
  version: 20,
  name: 'refinements',
  oldestNode: 3,
  sql: [
    PAST_TENANT_INDEXES,
    SUPERSEDED,
    LOCKS,
    SUPERSEDED_TRIGGERS,
    ADMIT_TERMS,
    ADMIT_PERMITS,
    ADMIT_RIVALS,
    ADMIT_CLAIMS,
    ADMIT_PARALLEL,
    ADMIT,
    KEY_NAMES,
    TENANT_KEYS,
    KEY_NUMBERS,
    MERGE,
    ORDER_KEY,
    PARTITIONS,
    LAST_SUCCESS,
    FAILURE_JOBS,
    NODE_FEATURES,
    TENANT_INDEXES,
    SIGNALS,
    TENANT_OWNERS,
    GRANTS,
    LANDMARK,
  ].join(''),
};
