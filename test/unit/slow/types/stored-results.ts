/**
 * Checks the type that each reader of a result gets. types.spec.ts compiles this file against the sources, and
 * tools/pack-smoke.mjs against the packed package. Nothing here runs.
 */
import {
  type BatchHandle,
  type BatchItem,
  type BatchItems,
  type BatchPage,
  type BatchResult,
  defineJob,
  Job,
  JobContext,
  type JobDefinition,
  type JobHandle,
  type JobScheduler,
  type JobState,
  type JobUpdate,
  type JobWatch,
  type JsonValue,
  type ResultOf,
  type StoredResult,
} from 'nestjs-ratchet';
import type { RanJob, RatchetTester } from 'nestjs-ratchet/testing';
import { firstValueFrom, type Observable, of } from 'rxjs';

type IsAny<T> = 0 extends 1 & T ? true : false;
type IsSame<One, Other> = [One, Other, IsAny<One>] extends [Other, One, IsAny<Other>] ? true : false;
/** The returned function compiles only for an argument of exactly the type `Expected`. */
declare function is<Expected>(): <Given>(
  given: Given,
  ...proof: IsSame<Given, Expected> extends true ? [] : [never]
) => void;

interface Invoice {
  due: Date;
}
interface StoredInvoice {
  due: string;
}
interface Tree {
  at: Date;
  children: Tree[];
}

const Bill = defineJob<number, Invoice>('bill');
declare const Notify: JobDefinition<number, number, void>;

declare const scheduler: JobScheduler;
declare const tester: RatchetTester;
declare function resultOf<Result>(): ReturnType<JobHandle<Result>['result']>;

export async function everyReaderGetsTheStoredType(id: string, ctx: JobContext): Promise<void> {
  const isStored = is<StoredInvoice>();
  isStored(await (await scheduler.enqueue(Bill, 1)).result());
  isStored(await (await scheduler.enqueueNamed<Invoice>('bill', 1)).result());
  isStored(await (await scheduler.enqueueMany(Bill, [{ payload: 1 }]))[0]!.result());
  isStored(await scheduler.handle(Bill, id).result());
  isStored(await scheduler.handle<Invoice>(id).result());
  isStored(await (await ctx.enqueue(Bill, 1)).result());
  isStored(await ctx.call('bill', Bill, 1, { delay: '1h', formerly: 'invoice' }));

  const isStoredOrMissing = is<StoredInvoice | undefined>();
  const batch = await scheduler.enqueueBatch(Bill, [1]);
  for await (const { result } of batch) isStoredOrMissing(result);
  for await (const { result } of await batch.result()) isStoredOrMissing(result);
  for await (const { result } of await ctx.all('bills', Bill, [1])) isStoredOrMissing(result);
  isStoredOrMissing((await scheduler.batch<Invoice>(id).page()).items[0]!.result);
  for await (const { data } of scheduler.watch<Invoice>(id)) isStoredOrMissing(data.result);
  isStoredOrMissing((await firstValueFrom(scheduler.watch<Invoice>(id))).data.result);
  isStoredOrMissing((await tester.runNext(Bill)).result);

  const { due } = await scheduler.handle(Bill, id).result();
  // @ts-expect-error the date has become a string
  is<Date>()(due);
}

export class HandlersReturnTheDeclaredType {
  @Job(Bill)
  bill(): ResultOf<typeof Bill> {
    return { due: new Date() };
  }

  @Job(Bill)
  observed(): Observable<Invoice> {
    return of({ due: new Date() });
  }

  // @ts-expect-error the definition asks for a Date
  @Job(Bill)
  stored(): StoredInvoice {
    return { due: '' };
  }
}

export async function otherResultsKeepAUsefulType(id: string): Promise<void> {
  is<unknown>()(await scheduler.handle(id).result());
  is<Promise<void>>()(scheduler.handle(Notify, id).result());
  is<'paid' | null | undefined>()(await resultOf<'paid' | null | undefined>());
  is<string>()(await resultOf<Promise<Date>>());
  is<string>()(await resultOf<Observable<Date>>());
  is<string>()((await resultOf<Tree>()).children[0]!.children[0]!.at);
  is<JsonValue>()(await resultOf<JsonValue>());
}

type Holders<Result> = [
  JobHandle<Result>,
  BatchHandle<Result>,
  BatchResult<Result>,
  BatchItems<Result>,
  BatchPage<Result>,
  BatchItem<Result>,
  JobWatch<Result>,
  JobUpdate<Result>,
  JobState<Result>,
  RanJob<number, Result>,
];

export const fitsAWiderType = (holders: Holders<Invoice & { id: number }>): Holders<Invoice> => [...holders];
export const fitsUnknown = (holders: Holders<Invoice>): Holders<unknown> => [...holders];
export const genericFitsUnknown = <Result>(holders: Holders<Result>): Holders<unknown> => [...holders];

type Narrowed<Index extends number> = Holders<unknown>[Index] extends Holders<Invoice>[Index] ? Index : never;
type EachNarrowed<Index> = Index extends number ? Narrowed<Index> : never;
declare const narrowed: EachNarrowed<0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9>;
export const unknownFitsNoNarrowerType: never = narrowed;

export const namesTheDeclaredType = (): Promise<JobHandle<Invoice>> => scheduler.enqueue(Bill, 1);

export const mock: JobHandle<Invoice> = {
  id: '',
  created: true,
  saved: Promise.resolve(),
  result: () => Promise.resolve({ due: '' }),
};

async function run<Result>(definition: JobDefinition<number, number, Result>): Promise<StoredResult<Result>> {
  return await (await scheduler.enqueue(definition, 1)).result();
}
const inferred = <Result>(handle: JobHandle<Result>) => handle.result();

export async function genericCodeGetsTheStoredType(id: string): Promise<void> {
  is<StoredInvoice>()(await run(Bill));
  is<StoredInvoice>()(await inferred(scheduler.handle(Bill, id)));
}
