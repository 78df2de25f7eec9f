import { setTimeout as sleep } from 'node:timers/promises';
import { type BucketInfo, type JobScheduler, type RatchetBuckets } from 'nestjs-ratchet';
import { type LiveView } from './live-view.js';
import { type Load } from './load.js';
import { type NodeProcess } from './node-process.js';

export interface StoryParts {
  readonly buckets: RatchetBuckets;
  readonly scheduler: JobScheduler;
  readonly view: LiveView;
  readonly load: Load;
  readonly nodes: readonly NodeProcess[];
}

/** The sample fails if one of its steps takes longer than this. */
export const TIMEOUT_MS = 20_000;
const WATCH_MS = 1_200;
/** This is more than a node has slots, so that some claimed jobs have not started yet when the kill signal arrives. */
const BUFFERED_AT_KILL = 10;

/**
 * Pauses a lane, drains a node and kills a node, all under load. Each step waits until the buckets show its effect, and
 * prints the numbers.
 */
export class Story {
  readonly #parts: StoryParts;

  constructor(parts: StoryParts) {
    this.#parts = parts;
  }

  /** Runs all steps, and returns the number of executions that the kill interrupted. */
  async tell(): Promise<number> {
    await sleep(WATCH_MS);
    await this.#pauseMail();
    await this.#drainByHand('node-2');
    return await this.#kill('node-3');
  }

  async #pauseMail(): Promise<void> {
    const { buckets, view } = this.#parts;
    view.say('pauseLane("mail")');
    await buckets.pauseLane('mail');
    await this.#until('no mail runs', (list) => sum(list, 'mail') === 0);
    const before = await this.#ended();
    await sleep(WATCH_MS);
    const after = await this.#ended();
    const [mail, reports] = [after.mail - before.mail, after.reports - before.reports];
    view.say(`  while it is paused: ${String(mail)} mails sent, ${String(reports)} reports built`);
    if (mail > 0 || reports === 0)
      throw new Error('Expected the paused lane to stop, and the other lane to keep running.');
    await buckets.resumeLane('mail');
    view.say('resumeLane("mail")');
    await this.#until('mail runs again', (list) => sum(list, 'mail') > 0);
  }

  async #drainByHand(nodeId: string): Promise<void> {
    const { buckets, view } = this.#parts;
    view.say(`drainNode("${nodeId}")`);
    const count = await buckets.drainNode(nodeId);
    await this.#until(`${nodeId} has no bucket`, (list) => of(list, nodeId).length === 0);
    view.say(`  ${nodeId} has finished its running jobs, and its ${String(count)} buckets are gone`);
    await sleep(WATCH_MS / 2);
    await buckets.undrainNode(nodeId);
    view.say(`undrainNode("${nodeId}")`);
    await this.#until(`${nodeId} runs jobs again`, (list) => of(list, nodeId).some(({ begun }) => begun > 0));
  }

  async #kill(nodeId: string): Promise<number> {
    const { view, nodes, load } = this.#parts;
    const victim = nodes.find((node) => node.nodeId === nodeId);
    view.say('a burst of mail: the nodes claim jobs before they have free slots');
    await load.rush();
    // Wait until the node has claimed jobs ahead, so that the kill leaves both started and not yet started jobs.
    await this.#until(
      `${nodeId} has buffered jobs`,
      (list) => total(of(list, nodeId), 'buffered') >= BUFFERED_AT_KILL,
    );
    victim?.kill();
    await victim?.ended;
    // Give the database time to finish the queries that the node sent before it was killed.
    await sleep(300);
    const left = of(await this.#parts.buckets.list(), nodeId);
    const [begun, buffered] = [total(left, 'begun'), total(left, 'buffered')];
    view.say(
      `kill -9 ${nodeId}: it leaves ${String(left.length)} buckets with ${String(begun)} started jobs and ` +
        `${String(buffered)} jobs that were claimed ahead`,
    );
    await this.#until(`${nodeId} is rescued`, (list) => of(list, nodeId).length === 0);
    view.say(
      `  the other nodes rescued these jobs: ${String(begun)} count as crashed, ${String(buffered)} do not`,
    );
    return begun;
  }

  /** Counts the jobs that have succeeded so far in each lane. */
  async #ended(): Promise<{ mail: number; reports: number }> {
    const { scheduler } = this.#parts;
    const [mail = 0, reports = 0] = await Promise.all(
      ['mail', 'reports'].map((lane) => scheduler.count({ lane, status: 'succeeded' })),
    );
    return { mail, reports };
  }

  async #until(what: string, holds: (list: readonly BucketInfo[]) => boolean): Promise<void> {
    const lastMs = performance.now() + TIMEOUT_MS;
    while (!holds(await this.#parts.buckets.list())) {
      if (performance.now() > lastMs) throw new Error(`Timed out while waiting until ${what}.`);
      await sleep(50);
    }
  }
}

function of(list: readonly BucketInfo[], nodeId: string): readonly BucketInfo[] {
  return list.filter(({ node }) => node.id === nodeId);
}

function total(list: readonly BucketInfo[], what: 'begun' | 'buffered'): number {
  return list.reduce((sum, bucket) => sum + bucket[what], 0);
}

/**
 * Counts the jobs of a lane that may be running. Jobs that were claimed ahead count too, because the database is not
 * notified when such a job starts.
 */
function sum(list: readonly BucketInfo[], lane: string): number {
  const ofLane = list.filter((bucket) => bucket.lane === lane);
  return total(ofLane, 'begun') + total(ofLane, 'buffered');
}
