/** Defines the jobs of a service for notes. No payload and no key names the tenant, because every job knows its own. */
import { defineJob, defineLimit, defineSignal } from 'nestjs-ratchet';

/** Each tenant runs one export at a time. The sign-up raises that number for the plan "pro". */
export const ExportSlots = defineLimit('export-slots', { perTenant: true, concurrency: 1 });
export const ExportNotes = defineJob('notes.export', { limits: [ExportSlots] });

/** A burst of edits is indexed once. Two tenants can each have a note with the same id. */
export const IndexNote = defineJob<{ id: string }>('note.index', {
  perTenant: true,
  debounce: { key: ({ id }) => id, period: '500ms', maxWait: '5s' },
});

export const CountEdit = defineJob('edit.count');

/** All tenants share the mail provider, so they also share its breaker. */
export const MailProvider = defineLimit('mail-provider', {
  breaker: { failures: 2, window: '1m', hold: '1s' },
});
export const Onboard = defineJob<{ email: string }>('tenant.onboard', {
  limits: [MailProvider],
  backoff: { type: 'fixed', delay: '100ms' },
});
export const EmailConfirmed = defineSignal('email.confirmed', { perTenant: true });
