import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { ParsedResult } from '../../../lib/jobs/values/parsed-result.js';
import { type StepRecord } from '../../../lib/store/steps/step-store.js';
import { step } from '../../../lib/testing/contract/store/steps/helpers.js';
import { RecordCache } from '../../../lib/worker/steps/record-cache.js';

const RECORD = step('ask', 1, { answerNo: 1, unloadedBytes: 10_000 });
const TEXT = JSON.stringify('x'.repeat(10_000));
const owner = () => 'step "ask"';

/** Takes the entry of a job, and fills it with one result of 10 kB. */
function fill(cache: RecordCache, jobId: string, record: StepRecord = RECORD) {
  const entry = cache.take(jobId);
  entry.extend([record], { lastAnswerNo: 1, digest: jobId });
  entry.addResult(record, TEXT);
  return entry;
}

describe('the cache of step records', () => {
  it('drops the job that has been unused for the longest time when it is full', () => {
    const cache = new RecordCache(25_000);
    for (const id of ['a', 'b']) cache.putBack(id, fill(cache, id));
    cache.putBack('a', cache.take('a'));
    cache.putBack('c', fill(cache, 'c'));
    expect(cache.bytes).toBeLessThanOrEqual(25_000);
    expect(['a', 'b', 'c'].map((id) => cache.take(id).resultCount)).toEqual([1, 0, 1]);
  });

  it('counts the entries of running jobs, and keeps no further result until those are cleared', () => {
    const cache = new RecordCache(25_000);
    const entries = ['a', 'b', 'c'].map((id) => fill(cache, id));
    expect(entries.map(({ resultCount }) => resultCount)).toEqual([1, 1, 0]);
    for (const entry of entries) entry.clear();
    expect(cache.bytes).toBe(0);
  });

  it('keeps one entry if two executions of a job overlap', () => {
    const cache = new RecordCache(100_000);
    const [stale, current] = [fill(cache, 'a'), fill(cache, 'a')];
    cache.putBack('a', stale);
    cache.putBack('a', current);
    expect(cache.bytes).toBe(current.bytes);
  });

  it('keeps no result of a step that was rolled back, or that has run again under a cached name', () => {
    const cache = new RecordCache(100_000);
    expect(fill(cache, 'a', { ...RECORD, isRolledBack: true }).resultCount).toBe(0);
    expect(fill(cache, 'b').resultOf({ ...RECORD, answerNo: 2 })).toBeUndefined();
  });
});

describe('a parsed result', () => {
  it('gives each reader a copy that equals the parsed text, whatever an earlier reader has changed', async () => {
    const empty = (value: unknown): void => {
      if (typeof value !== 'object' || value === null) return;
      for (const [key, member] of Object.entries(value)) {
        empty(member);
        Reflect.deleteProperty(value, key);
      }
    };
    const property = fc.property(fc.json(), (text) => {
      const result = new ParsedResult(text);
      empty(result.read(owner));
      expect(result.read(owner)).toEqual(JSON.parse(text));
    });
    await fc.assert(property, { seed: 1 });
  });

  it('keeps a field named __proto__ as a field', () => {
    const text = '{"__proto__":{"isAdmin":true}}';
    const copy = new ParsedResult(text).read(owner);
    expect(JSON.stringify(copy)).toBe(text);
    expect(copy).not.toHaveProperty('isAdmin');
  });

  it('counts what many small objects need in the heap, and never fits if it is too deep to copy', () => {
    expect(new ParsedResult(JSON.stringify(Array(1_000).fill({}))).bytes).toBeGreaterThan(64_000);
    expect(new ParsedResult('['.repeat(50_000) + ']'.repeat(50_000)).bytes).toBe(Infinity);
  });
});
