/** Code of an app without `results: 'json'`, which must keep compiling. types.spec.ts checks it. Nothing here runs. */
import type { BatchItem, JobHandle, JobState } from 'nestjs-ratchet';
import type { RanJob } from 'nestjs-ratchet/testing';

export function awaited<Result>(handle: JobHandle<Result>): Promise<Result> {
  return handle.result();
}

export function read<Result>(
  holder: BatchItem<Result> | JobState<Result> | RanJob<unknown, Result>,
): Result | undefined {
  return holder.result;
}

export class FakeHandle<Result> implements JobHandle<Result> {
  readonly id = '';
  readonly created = true;
  readonly saved = Promise.resolve();

  constructor(private readonly value: Result) {}

  result(): Promise<Result> {
    return Promise.resolve(this.value);
  }
}

export const due: Promise<Date> = awaited(new FakeHandle(new Date()));
