/** Registers the cases for the part `schedules` that use a `ScheduleBench`. */
import type { StoreSuite } from '../subject.js';
import { ScheduleBench } from './bench.js';
import { describeExtendedSchedules } from './extended.js';
import { describeFiring } from './firing.js';
import { describeOverlap } from './overlap.js';
import { describeDormancy } from './dormancy.js';
import { describeRemoval } from './removal.js';
import { describeWriting } from './writing.js';

export function describeScheduleCases(suite: StoreSuite): void {
  const { describe } = suite.runner;
  const bench = new ScheduleBench(suite);
  describe('writing', () => describeWriting(bench));
  describe('firing', () => describeFiring(bench));
  describe('overlap', () => describeOverlap(bench));
  describe('removal', () => describeRemoval(bench));
  describe('dormancy', () => describeDormancy(bench));
  describe('dates, extras and search', () => describeExtendedSchedules(bench));
}
