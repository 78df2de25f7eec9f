/** What the examples of the manual take for granted, so that a page shows only the lines that matter. */
export const GIVEN = `
import { expect, it } from '@jest/globals';
import { type INestApplication, Injectable } from '@nestjs/common';
import { ScheduleModule } from '@nestjs/schedule';
import { Test } from '@nestjs/testing';
import {
  defineJob, defineLimit, defineSignal, Job, JobContext, JobFailedError, type JobFailure, JobScheduler, OnJobFailure, type PayloadOf,
  RatchetBuckets, RatchetEvents, RatchetHandlers, RatchetLimits, RatchetModule, RatchetRuntime, RatchetStatistics, Recurring, RecurringContext, RecurringScheduler,
  TransactionalJobContext, UnrecoverableError,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import type { DataSource, EntityManager } from 'typeorm';

const SendInvoice = defineJob<{ orderId: string }>('invoice.send');
declare const app: INestApplication, dataSource: DataSource, transaction: EntityManager, ctx: JobContext;
declare const scheduler: JobScheduler, recurring: RecurringScheduler, buckets: RatchetBuckets, events: RatchetEvents;
declare const statistics: RatchetStatistics, limits: RatchetLimits;
declare const id: string, key: string, lane: string, orderId: string, payload: { orderId: string };
`;

/**
 * What goes before and after an example to make it a module. One with imports is complete. Exports and tests stay at the top level,
 * where loading runs them; loose statements use names that are only declared, so they go into a function.
 */
export function frameOf(code: string): [head: string, tail: string] {
  if (/^import /m.test(code)) return ['', ''];
  if (/^(export |it\()/m.test(code)) return [GIVEN, ''];
  return [`${GIVEN}export async function example() {\n`, '}\n'];
}
