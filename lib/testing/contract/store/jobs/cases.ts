/** Registers the cases for the parts `jobs`, `queue` and `nodes` that use a `JobBench`. */
import type { StoreSuite } from '../subject.js';
import { JobBench } from './bench.js';
import { describeControl } from './control.js';
import { describeFallback } from './fallback.js';
import { describeAhead, describeConcurrentExchanges, describeInsertClaimed } from './hot-path.js';
import { describeKeys } from './keys.js';
import { describeEnded, describeLife, describeOutages } from './life.js';
import { describeOwnership } from './ownership.js';
import { describeRescue } from './rescue.js';
import { describeUpkeep } from './upkeep.js';
import { describeLogs, describeWatched } from './watching.js';

export function describeJobCases(suite: StoreSuite): void {
  const { describe } = suite.runner;
  const bench = new JobBench(suite);
  describe('life of a job', () => describeLife(bench));
  describe('keys and transactions', () => describeKeys(bench));
  describe('ownership', () => describeOwnership(bench));
  describe('rescue', () => describeRescue(bench));
  describe('claims ahead', () => describeAhead(bench));
  describe('concurrent exchanges', () => describeConcurrentExchanges(bench));
  describe('outages', () => describeOutages(bench));
  describe('insertClaimed', () => describeInsertClaimed(bench));
  describe('control', () => describeControl(bench));
  describe('ended jobs', () => describeEnded(bench));
  describe('watched jobs', () => describeWatched(bench));
  describe('logs', () => describeLogs(bench));
  describe('fallback', () => describeFallback(bench));
  describe('upkeep', () => describeUpkeep(bench));
}
