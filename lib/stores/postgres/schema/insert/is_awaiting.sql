-- True if a job with these permits waits for a job that it has interrupted, as isAwaiting in store/rules/interrupts.ts decides.
create or replace function "ratchet".is_awaiting(turns text[]) returns boolean language sql immutable
return (E'#feature\tawaits-predecessor' = any (turns)) is true;
