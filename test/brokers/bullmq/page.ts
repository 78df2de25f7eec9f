/** Loads the code of docs/migration.md as one module, so that the tests run what a reader would copy. */
import { pathToFileURL } from 'node:url';
import { type Queue } from 'bullmq';
import { type Redis } from 'ioredis';
import { type JobContext, type JobDefinition, type JobScheduler } from 'nestjs-ratchet';
import { snippetsOf, writeSnippets } from '../../unit/docs/markdown.js';

export interface Order {
  readonly orderId: string;
}

export interface Page extends Record<'SendInvoice' | 'Remind' | 'Refund' | 'Charge', JobDefinition<Order>> {
  copyJobs(
    queues: Queue[],
    names: Record<string, string>,
    redis: Redis,
    scheduler: Pick<JobScheduler, 'enqueueNamed' | 'cancel'>,
  ): Promise<void>;
  charge(scheduler: JobScheduler, orderId: string): Promise<void>;
  flow(ctx: JobContext, child: object, items: Order[], ship: (labels: unknown[]) => void): Promise<void>;
}

/** A replacement that puts bad advice into the page's code, for a negative control. */
export type Fault = readonly [right: string | RegExp, wrong: string];

let loads = 0;

export async function loadPage(faults: Fault[]): Promise<Page> {
  const snippets = snippetsOf('docs/migration.md', 'ts');
  const codeWith = (text: string): string => snippets.find(({ code }) => code.includes(text))!.code;
  let source = `${codeWith('// jobs.ts')}${codeWith('// copy-jobs.ts')}
    import { UnrecoverableError } from 'nestjs-ratchet';
    export async function charge(scheduler, orderId) { ${codeWith('enqueue(Charge')} }
    export async function flow(ctx, PrintLabel, items, ship) { ${codeWith('ctx.all(')} }`;
  for (const fault of faults) source = source.replaceAll(...fault);
  const [file] = writeSnippets([{ ...snippets[0]!, source, fileName: `page-${++loads}.ts` }], 'bullmq');
  return (await import(pathToFileURL(file!.path).href)) as Page;
}
