import { expect } from '@jest/globals';
import {
  type ExchangeAnswer,
  type ExchangeRequest,
  type Settlement,
} from '../../../lib/store/queue/exchange.js';
import { newJob, turn } from '../../support/store.js';
import { type Turn } from './fleet-commands.js';
import { type ModelBucket, type ModelClaim, ModelJob, type Outcome } from './fleet-model.js';
import { type FleetWorld } from './fleet-world.js';

type Settling = readonly [ModelClaim, Outcome];

/**
 * The next requests of a process that may have lost its bucket long ago, and what must follow from it: a write counts exactly while its claim
 * stands, and a claim or a check exactly while the bucket is its node's and the lane is not paused.
 */
export async function takeTurn(
  world: FleetWorld,
  bucket: ModelBucket,
  spec: Omit<Turn, 'bucket'>,
): Promise<void> {
  const { node } = bucket;
  const held = node.claims.filter((claim) => claim.bucket === bucket);
  const waiting = held.filter(({ started }) => !started);
  const released = spec.release === 0 ? [] : waiting.slice(-spec.release);
  const beginning = waiting.filter((claim) => !released.includes(claim)).slice(0, spec.begin);
  const settling: Settling[] = released.map((claim) => [claim, 'released']);
  const running = held.filter(({ started }) => started);
  for (const { claim, outcome } of spec.settle) {
    const [settled] = running.length === 0 ? [] : running.splice(claim % running.length, 1);
    if (settled) settling.push([settled, outcome]);
  }
  const free = bucket.hasBuffer ? Math.min(spec.beginNow, spec.want) : spec.want;
  if (settling.length > 0)
    settled(settling, await ask(world, bucket, { settle: settling.map(settlementOf) }));
  const check = beginning.map(tokenOf);
  const begins =
    spec.unchecked || check.length === 0
      ? beginning
      : mayBegin(world, beginning, await ask(world, bucket, { check }));
  for (const claim of begins) claim.started = 'unrecorded';
  await claimInOrder(world, bucket, free, spec.want - free);
  if (spec.born) await insertClaimed(world, bucket, spec.born);
}

async function ask(
  world: FleetWorld,
  bucket: ModelBucket,
  request: Partial<ExchangeRequest>,
): Promise<ExchangeAnswer> {
  const { owned, status, ref } = bucket;
  const answer = await world.fleet.store.exchange(turn(ref, { want: 0, ...request }));
  expect(answer).toMatchObject({ owned, completing: owned && status === 'completing', skipped: [] });
  return answer;
}

/** It gets the head of the queue exactly, up to the first job that ran before and has no free slot. */
async function claimInOrder(
  world: FleetWorld,
  bucket: ModelBucket,
  want: number,
  wantAhead: number,
): Promise<void> {
  const { all, sure } = claimableNow(world, bucket);
  const queue = await world.database.query<{ id: string }>(
    'select id from ratchet.job where id = any ($1) order by priority desc, scheduled_at, id',
    [sure.map(({ id }) => id)],
  );
  const ran = new Set(all.filter(({ executions }) => executions > 0).map(({ id }) => id));
  const answer = await ask(world, bucket, {
    want,
    wantAhead,
    suspect: want > 0,
    readAll: wantAhead % 2 === 1,
  });
  const order = claimed(bucket, all, answer, want);
  const again = order.slice(want).find((id) => ran.has(id));
  if (again) throw new Error(`job ${again} was claimed ahead, although it ran before`);
  const suspect = answer.claimed.filter(({ crashes }) => crashes >= 2).slice(0, 1);
  const head = [...suspect, ...queue].slice(0, want + wantAhead).map(({ id }) => id);
  const end = head.findIndex((id, place) => place >= want && ran.has(id));
  expect(order).toEqual(end < 0 ? head : head.slice(0, end));
  if (end >= 0) expect(answer.nextDueInMs).toBe(0);
}

/** With its connection open and free, our store declines only where it must. */
async function insertClaimed(world: FleetWorld, bucket: ModelBucket, count: number): Promise<void> {
  const { lane, priority = 2 } = bucket.ref;
  const jobs = Array.from({ length: count }, () => newJob({ lane, priority }));
  const born = await world.fleet.store.insertClaimed(bucket.ref, jobs);
  expect({ bornClaimed: born.length }).toEqual({ bornClaimed: mayClaim(world, bucket) ? count : 0 });
  const models = born.map(({ id }) => new ModelJob(id, lane, priority, world.nowMs));
  for (const job of models) world.jobs.set(job.id, job);
  claimed(bucket, models, { claimed: born }, count);
}

/** Returns their ids, in the order in which they begin. */
function claimed(
  bucket: ModelBucket,
  claimable: readonly ModelJob[],
  answer: Pick<ExchangeAnswer, 'claimed'>,
  free: number,
): string[] {
  for (const { id, claimSeq, started: byClaim, crashes } of answer.claimed) {
    const job = claimable.find((each) => each.id === id);
    if (!job) throw new Error(`job ${id} was claimed, although it could not be`);
    bucket.node.claims.push(job.claimed(bucket, byClaim));
    expect({ claimSeq, crashes }).toEqual({ claimSeq: String(job.seq), crashes: job.crashes });
  }
  // One that may be a poison pill is the first to begin, wherever it stands in the order.
  const order = [...answer.claimed].sort((a, b) => Number(b.crashes >= 2) - Number(a.crashes >= 2));
  expect(order.map((job) => job.started)).toEqual(order.map((_, place) => place < free));
  return order.map(({ id }) => id);
}

function mayClaim(world: FleetWorld, { taken, status, ref }: ModelBucket): boolean {
  return !taken && status === 'active' && !world.paused.has(ref.lane);
}

/** What it may claim; of those, the ones that it must if it asks for enough: a poison suspect waits for its turn, and for its time. */
function claimableNow(
  world: FleetWorld,
  bucket: ModelBucket,
): { readonly all: readonly ModelJob[]; readonly sure: readonly ModelJob[] } {
  if (!mayClaim(world, bucket)) return { all: [], sure: [] };
  const all = [...world.jobs.values()].filter(
    (job) => job.place === 'pending' && bucket.serves(job) && job.dueMs <= world.nowMs,
  );
  return { all, sure: all.filter(({ crashes }) => crashes < 2) };
}

function settled(
  settling: readonly Settling[],
  answer: { recorded: readonly string[]; lost: readonly string[] },
): void {
  const stands = ([claim]: Settling): boolean => claim.job.claim === claim;
  const ids = (list: readonly Settling[]): string[] => list.map(([{ job }]) => job.id).sort();
  expect({ recorded: [...answer.recorded].sort(), lost: [...answer.lost].sort() }).toEqual({
    recorded: ids(settling.filter(stands)),
    lost: ids(settling.filter((each) => !stands(each))),
  });
  for (const [claim, outcome] of settling) {
    if (claim.job.claim === claim) claim.job.settled(outcome);
    const { node } = claim.bucket;
    node.claims = node.claims.filter((each) => each !== claim);
  }
}

function mayBegin(
  world: FleetWorld,
  beginning: readonly ModelClaim[],
  { gone }: ExchangeAnswer,
): ModelClaim[] {
  const may = beginning.filter(
    (claim) => claim.bucket.owned && !world.paused.has(claim.bucket.ref.lane) && claim.job.claim === claim,
  );
  const refused = beginning.filter((claim) => !may.includes(claim));
  expect({ gone: [...gone].sort() }).toEqual({ gone: refused.map(({ job }) => job.id).sort() });
  return may;
}

const tokenOf = ({ job, seq }: ModelClaim): { id: string; claimSeq: string } => ({
  id: job.id,
  claimSeq: seq,
});

function settlementOf([claim, outcome]: Settling): Settlement {
  return {
    ...tokenOf(claim),
    outcome,
    ...(outcome === 'retried' || outcome === 'snoozed' ? { delayMs: 0 } : {}),
    ...(outcome === 'failed' || outcome === 'retried' ? { error: 'e' } : {}),
    ...(claim.started && claim.started !== 'recorded' ? { ranMs: 1 } : {}),
  };
}
