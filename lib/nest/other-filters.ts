/**
 * Lets the app's other filters answer on the transports that `RatchetExceptionFilter` does not serve. Nest gives an error
 * to one filter only, and chooses that filter without regard to the transport.
 */
import type { ExceptionFilter, Type } from '@nestjs/common';
import { type ApplicationConfig, MetadataScanner, type ModulesContainer } from '@nestjs/core';

const FILTERS = '__exceptionFilters__';
const CAUGHT_CLASSES = '__filterCatchExceptions__';
const IS_GATEWAY = 'websockets:is_gateway';
const IS_MESSAGE_HANDLER = 'websockets:message_mapping';

/**
 * Takes a filter out of each `@UseFilters` of the gateways. The gateways must not be connected yet. A gateway has no
 * global filters.
 */
export function removeFromGateways(modules: ModulesContainer, filter: Type): void {
  const classes = modules
    .values()
    .flatMap(({ providers }) => providers.values().map(({ metatype }) => metatype));
  for (const gateway of classes) {
    if (!gateway || !Reflect.getMetadata(IS_GATEWAY, gateway)) continue;
    const prototype = gateway.prototype as Record<string, object>;
    const handlers = new MetadataScanner()
      .getAllMethodNames(prototype)
      .flatMap((name) => prototype[name] ?? [])
      .filter((method) => Reflect.getMetadata(IS_MESSAGE_HANDLER, method));
    for (const target of [gateway, ...handlers]) {
      const filters = Reflect.getMetadata(FILTERS, target) as unknown[] | undefined;
      if (filters?.includes(filter))
        Reflect.defineMetadata(
          FILTERS,
          filters.filter((one) => one !== filter),
          target,
        );
    }
  }
}

/** Returns the global filter that Nest would have chosen for the error, if the app had no filter of this class. */
export function otherGlobalFilter(
  config: ApplicationConfig,
  filter: Type,
  error: unknown,
): ExceptionFilter | undefined {
  return config.getGlobalFilters().findLast((other) => {
    const caught = (Reflect.getMetadata(CAUGHT_CLASSES, other.constructor) ?? []) as Type[];
    return (
      !(other instanceof filter) && (caught.length === 0 || caught.some((type) => error instanceof type))
    );
  });
}
