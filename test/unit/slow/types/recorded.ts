/** The types of step results and of handlers that return Observables, checked by types.spec.ts. Nothing here runs. */
import { type ClientRequest, type IncomingMessage } from 'node:http';
import { type HttpService } from '@nestjs/axios';
import { type ClientProxy } from '@nestjs/microservices';
import { type AxiosError, type AxiosResponse } from 'axios';
import { defineJob, Job, type JobContext, type JsonValue, type Recorded } from 'nestjs-ratchet';
import { EMPTY, map, type Observable, of } from 'rxjs';

type Same<A, B> = [A, B, keyof A, keyof B] extends [B, A, keyof B, keyof A]
  ? 0 extends 1 & A
    ? false
    : true
  : false;
type Check<Result extends true> = Result;

declare class Order {
  id: number;
  placedAt: Date;
  note?: string;
  onChange?: () => void;
  parent: Order | null;
  total(): number;
}
interface Tree {
  size: bigint;
  children: Tree[];
}
interface Chained {
  id: number;
  toJSON(): Chained;
}
type Brand = string & { readonly brand: 'id' };

export type Checks = [
  Check<Same<Recorded<bigint>, string>>,
  Check<Same<Recorded<Date>, string>>,
  Check<Same<Recorded<Brand>, Brand>>,
  Check<Same<Recorded<'a' | 1 | null | undefined>, 'a' | 1 | null | undefined>>,
  Check<Same<Recorded<Set<bigint>>, string[]>>,
  Check<Same<Recorded<ReadonlyMap<string, Date | undefined>>, [string, string | null][]>>,
  Check<Same<Recorded<Buffer>, { type: 'Buffer'; data: number[] }>>,
  Check<Same<Recorded<Float64Array>, Record<number, number>>>,
  Check<Same<Recorded<BigInt64Array>, Record<number, string>>>,
  Check<Same<Recorded<TypeError & { code: string }>, { name: string; message: string }>>,
  Check<
    Same<
      Recorded<{ name: string; message: string; to: string }>,
      { name: string; message: string; to: string }
    >
  >,
  Check<Same<Recorded<RegExp>, object>>,
  Check<Same<Recorded<ArrayBuffer>, object>>,
  Check<
    Same<Recorded<{ later: Promise<number>; lazy: Observable<number> }>, { later: number; lazy: object }>
  >,
  Check<Same<Recorded<Promise<Date | undefined>[]>, (string | null)[]>>,
  // oxlint-disable-next-line typescript/no-wrapper-object-types -- the boxed values are under test
  Check<Same<Recorded<[String, Number, Boolean]>, [string, number, boolean]>>,
  Check<Same<Recorded<[undefined, () => void, symbol, 1]>, [null, null, null, 1]>>,
  Check<
    Same<
      Recorded<{ a: symbol; b: string | (() => void); [Symbol.toStringTag]: string }>,
      { b: string | undefined }
    >
  >,
  Check<Same<Recorded<{ toJSON(key: string): { at: Date; sum: bigint } }>, { at: string; sum: string }>>,
  Check<Same<Recorded<Chained>, { id: number }>>,
  Check<Same<keyof Recorded<Order>, 'id' | 'placedAt' | 'note' | 'parent'>>,
  Check<Same<Recorded<Tree>['children'][number]['size'], string>>,
  Check<Same<Recorded<Record<string, Date>>['any key'], string>>,
  Check<Same<Recorded<{ headers: string[]; rows: Date[] }>, { headers: string[]; rows: string[] }>>,
  Check<Recorded<JsonValue> extends JsonValue ? true : false>,
  Check<Same<keyof Recorded<Response>, 'ok' | 'status' | 'statusText' | 'headers'>>,
  Check<Same<Recorded<Request | ClientRequest | AxiosResponse['config']>, null>>,
  Check<Same<keyof Recorded<IncomingMessage>, 'statusCode' | 'statusMessage' | 'headers'>>,
  Check<Same<Recorded<AxiosError>, { name: string; message: string }>>,
  Check<Same<Extract<keyof Recorded<AxiosResponse>, 'config' | 'request'>, never>>,
  Check<Same<Recorded<{ all: AxiosResponse<{ at: Date }>[] }>['all'][number]['data'], { at: string }>>,
];

export async function observables(ctx: JobContext, http: HttpService, client: ClientProxy, skip: boolean) {
  const charge = await ctx.step('charge', () => http.post<{ id: string }>('/charges'), {
    compensate: ({ data }) => http.delete(`/charges/${data.id}`),
  });
  const sum = await ctx.step('sum', () => Promise.resolve(client.send<number>('sum', [1, 2])));
  const named = await ctx.step<number>('named', () => of(1));
  const mixed = await ctx.step('mixed', () => (skip ? 'skipped' : of(1)));
  const none = await ctx.step('none', () => EMPTY);
  const within = await ctx.step('within', () => of(1n), {
    transactional: true,
    compensate: (digits) => digits.length,
  });
  const checks: [
    Same<typeof charge.data, { id: string }>,
    Same<typeof sum, number>,
    Same<typeof named, number>,
    Same<typeof mixed, 'skipped' | number>,
    Same<typeof none, undefined>,
    Same<typeof within, string>,
  ] = [true, true, true, true, true, true];
  // @ts-expect-error the Observable emits another type
  await ctx.step<number>('wrong', () => of('1'));
  return [checks, charge.headers['content-type'], sum, named, mixed, none, within];
}

export function genericStep<T>(ctx: JobContext, run: () => Promise<T>): Promise<Recorded<T>> {
  return ctx.step('generic', run);
}

const Count = defineJob<{ url: string }, number>('count');

export class Handlers {
  constructor(private readonly http: HttpService) {}

  @Job(Count)
  direct({ url }: { url: string }): Observable<number> {
    return this.http.get(url).pipe(map(({ status }) => status));
  }

  @Job(Count)
  promised(): Promise<Observable<number>> {
    return Promise.resolve(of(1));
  }

  // @ts-expect-error the Observable emits another type
  @Job(Count)
  wrong(): Observable<string> {
    return of('1');
  }
}
