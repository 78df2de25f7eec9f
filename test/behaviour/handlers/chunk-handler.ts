/** Builds providers whose handlers have the option `chunk`, for the specs of real nodes and of the test kit. */
import { type Type } from '@nestjs/common';
import {
  type ChunkContext,
  type ChunkItem,
  type ChunkOptions,
  Job,
  type JobDefinition,
} from 'nestjs-ratchet';

export interface Row {
  readonly no: number;
  readonly tenant?: string;
}

export type ChunkWork = (items: ChunkItem<Row>[], chunk: ChunkContext) => unknown;

/** Returns a provider, and the numbers of the rows in each call of its handler. */
export function chunkHandler<In, Result>(
  definition: JobDefinition<In, Row, Result>,
  chunk: ChunkOptions<Row>,
  work: ChunkWork = () => {},
): { provider: Type; calls: number[][] } {
  const calls: number[][] = [];
  class Rows {
    @Job(definition as JobDefinition<In, Row>, { chunk })
    save(items: ChunkItem<Row>[], context: ChunkContext) {
      calls.push(items.map(({ payload }) => payload.no));
      return work(items, context);
    }
  }
  return { provider: Rows, calls };
}

export function rows(count: number, tenantOf?: (no: number) => string): { payload: Row }[] {
  return Array.from({ length: count }, (_, no) => ({
    payload: tenantOf ? { no, tenant: tenantOf(no) } : { no },
  }));
}

export const sizesOf = (calls: readonly number[][]): number[] => calls.map(({ length }) => length);
