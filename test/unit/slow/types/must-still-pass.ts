/** Unusual programs that compiled against 0.2.0. The types that word the compiler's errors must not reject them. */
/* oxlint-disable typescript/no-unsafe-argument, typescript/no-unsafe-return -- some of these programs use `any` */
import { applyDecorators } from '@nestjs/common';
import {
  type AnyTransaction,
  type ChunkDecorator,
  type ChunkItem,
  defineJob,
  defineLimit,
  Job,
  type JobDecorator,
  type JobDefinition,
  type JobFailureDecorator,
  type JobFailureHandler,
  type JobOptions,
  type JobPolicy,
  type LimitDefinition,
  OnJobFailure,
  type PayloadOf,
  RatchetModule,
  type RatchetModuleAsyncOptions,
  type RatchetModuleOptions,
  type RatchetOptions,
  type RatchetOptionsFactory,
} from 'nestjs-ratchet';

interface Order {
  orderId: string;
}
type Same<A, B> = [A, B] extends [B, A] ? true : false;
const Ship = defineJob<Order, number>('ship');
declare const untyped: ReturnType<typeof JSON.parse>;
declare const wide: JobOptions<undefined> & JobPolicy;
declare const labeled: { chunk: { size: number }; label: string; timeout: number };
declare const loose: Record<string, undefined>;
declare const descriptor: PropertyDescriptor;
const chunked = { chunk: { size: 2 } };

const wrap = <In, Out, Result, Options extends JobOptions<undefined>>(
  job: JobDefinition<In, Out, Result>,
  options: Options,
): JobDecorator<Out, Result> => Job(job, options);
const named = <Name extends string>(name: Name) => Job(name, { concurrency: 5 });
const spread = (...args: Parameters<typeof Job>) => Job(...args);
const forward =
  <In, Out, Result>(job: JobDefinition<In, Out, Result>): JobDecorator<Out, Result> =>
  (target, key, given) => {
    Reflect.defineMetadata('name', given.value?.name, target, key);
    if (typeof key === 'symbol') throw new Error(key.description);
    Job(job)(target, key, given);
    Job('other')(target, 'run', given);
    cast(target, key, given);
  };
export const forwardChunk: ChunkDecorator<Order, number> = (...args) => {
  Job(Ship, chunked)(...args);
};
export const forwardFailure: JobFailureDecorator<Order> = (target, key, given) => {
  OnJobFailure(Ship)(target, key, given);
};
export const annotated: JobDecorator<Order, number> = <Method>(
  _target: object,
  _key: string | symbol,
  given: TypedPropertyDescriptor<Method>,
) => {
  given.enumerable = false;
};
export function decorate<Method extends (order: Order) => number>(
  given: TypedPropertyDescriptor<Method>,
): void {
  Job(Ship)({}, 'run', given);
  Job(Ship)<Method>({}, 'run', given);
  Job(Ship)({}, 'run', descriptor);
  Job(Ship)({}, 'run', untyped);
  Job(Ship)({}, 'run', {});
  Job(Ship)({}, 'run', { value: (order) => order.orderId.length });
}
export const cast = Job(Ship) as MethodDecorator;
applyDecorators(
  cast,
  Job(Ship, chunked) as MethodDecorator,
  Job('a') as MethodDecorator,
  OnJobFailure(Ship) as MethodDecorator,
);
export const fromPlain: JobDecorator<Order, number> = cast;
export const anyResult: JobDecorator<Order, unknown> = Job(Ship);
export const anyPayload: JobDecorator<unknown, number> = Job(Ship);
export const anyHandler: JobDecorator<never, unknown> = Job(Ship);
export const byName: JobDecorator<Order, number> = Job('a');
export const anyFailure: JobFailureDecorator<unknown> = OnJobFailure(Ship);
export const chunkByName: ChunkDecorator<Order, number> = Job('a', chunked);

export class Handlers {
  @Job<Order, Order, number>(Ship)
  @Job<Order, Order, number, true>(Ship, { transactional: true })
  @Job<true>('ship', { transactional: true, concurrency: 5 })
  @Job(untyped, { concurrency: 5 })
  @Job(untyped as never, { concurrency: 5 })
  @Job(Ship, wide)
  @Job(Ship, loose)
  @(untyped ? Job(Ship) : Job(Ship, { transactional: true }))
  @(untyped ? Job(Ship) : cast)
  @wrap(Ship, {})
  @named('ship')
  @forward(Ship)
  run(order: Order): number {
    return order.orderId.length;
  }

  @Job(Ship, chunked)
  @Job(Ship, untyped)
  @Job(Ship, labeled)
  @Job<Order, Order, number>(Ship, { chunk: { size: 2, key: (order) => order.orderId } })
  runMany(items: ChunkItem<Order>[]): number[] {
    return items.map(() => 1);
  }
}
spread('ship', { concurrency: 5 });

export function handlersOf<Payload extends Order>(job: JobDefinition<Payload>): unknown {
  class Generic {
    @Job(job)
    @OnJobFailure(job)
    run(order: Order): this | string {
      return order.orderId;
    }
    @Job(job)
    runOwn<Own extends PayloadOf<typeof job>>(order: Own): Own {
      return order;
    }
  }
  return Generic;
}

const PerOrder = defineLimit<Order>('order', { concurrency: { limit: 1, key: (order) => order.orderId } });
export const limits: LimitDefinition[] = [PerOrder, { ...PerOrder }];
export const widen = <Payload>(policy: JobPolicy<Payload>): JobPolicy => policy;
export const limited = <Payload extends Order>(): JobPolicy<Payload> => ({ limits: [PerOrder] });
defineJob<Order & { note: string }>('note', { limits: [PerOrder, ...limits] });
defineJob('no-payload', { limits });

export const root = <Options extends RatchetModuleOptions<AnyTransaction>>(options: Options) => [
  RatchetModule.forRoot(options),
  RatchetModule.forRoot({ ...options, worker: false }),
];
export const spreadRoot = (...args: Parameters<typeof RatchetModule.forRoot>) =>
  RatchetModule.forRoot(...args);
export const called = RatchetModule.forRoot.call(RatchetModule, { dataSource: 'default' });
export const bound = RatchetModule.forRoot.bind(RatchetModule)({ dataSource: 'default' });
RatchetModule.forRoot({ store: { useExisting: 'store' } });
RatchetModule.forRoot({ store: untyped });
RatchetModule.forRoot({ store: { useFactory: (store) => store, inject: ['store'] } });
type OwnStore = NonNullable<RatchetModuleOptions['store']>;
export const withStore = <Given extends OwnStore, Options extends { store: Given }>(
  store: Given,
  options: Options,
  plain: OwnStore,
  type: new () => never,
) => [
  RatchetModule.forRoot({ store }),
  RatchetModule.forRoot(options),
  RatchetModule.forRoot({ store: plain }),
  RatchetModule.forRoot({ store: type }),
];
RatchetModule.forRoot({ store: untyped as never });

export const rootAsync = <
  Async extends RatchetModuleAsyncOptions<AnyTransaction>,
  Options extends RatchetOptions<AnyTransaction>,
>(
  generic: Async,
  plain: RatchetModuleAsyncOptions,
  options: Options,
  useClass: new () => RatchetOptionsFactory<AnyTransaction>,
  ...args: Parameters<typeof RatchetModule.forRootAsync>
) => [
  RatchetModule.forRootAsync(generic),
  RatchetModule.forRootAsync({ ...plain, isGlobal: false }),
  RatchetModule.forRootAsync({ useFactory: () => Promise.resolve(options) }),
  RatchetModule.forRootAsync({ useClass }),
  RatchetModule.forRootAsync(...args),
  RatchetModule.forRootAsync.call(RatchetModule, plain),
  RatchetModule.forRootAsync.bind(RatchetModule)(plain),
];

export const reflected: [
  Same<Parameters<typeof Job>[0], string>,
  Same<Parameters<typeof Job<true>>[0], string>,
  Same<ReturnType<typeof Job<Order, Order, number>>, JobDecorator<Order, number>>,
  Same<Parameters<JobDecorator<Order, number>>[1], string | symbol>,
  Same<Parameters<JobFailureDecorator<Order>>[2], TypedPropertyDescriptor<JobFailureHandler<Order>>>,
  Same<Parameters<typeof RatchetModule.forRoot>, [RatchetModuleOptions<AnyTransaction>]>,
  Same<typeof PerOrder extends LimitDefinition<infer Payload> ? Payload : never, Order>,
  Same<Parameters<typeof RatchetModule.forRootAsync>, [RatchetModuleAsyncOptions<AnyTransaction>]>,
] = [true, true, true, true, true, true, true, true];
