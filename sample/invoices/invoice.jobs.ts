import { defineJob } from 'nestjs-ratchet';

export interface BuiltInvoice {
  /** The file's name, relative to the output folder. */
  file: string;
  totalCents: number;
}

/** The job definition. Both the code that enqueues the job and the handler import it. */
export const BuildInvoice = defineJob<{ orderNumber: string }, BuiltInvoice>('invoice.build', {
  // The tax service fails often but recovers quickly, so short retry delays are enough.
  maxRetries: 8,
  backoff: { type: 'exponential', delay: '400ms', maxDelay: '3s' },
  timeout: '30s',
});
