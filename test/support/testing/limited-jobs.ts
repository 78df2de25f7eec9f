import { Injectable, type Type } from '@nestjs/common';
import { Job, type JobContext, type JobDefinition } from 'nestjs-ratchet';
import { type RatchetTester, type RanJob } from 'nestjs-ratchet/testing';
import { deferred } from '../engine-node.js';
import { type Work } from '../../behaviour/limits/support.js';

type Body = (context: JobContext, work: Work) => unknown;

/** An execution whose handler stays until it is told how to end. */
export interface Staying {
  readonly id: string;
  /** `a0`. */
  readonly label: string;
  end(body?: Body): Promise<RanJob>;
}

/** One handler for any definitions, which does what the test says. */
export class Stage {
  /** Labels, in the order of their starts. */
  readonly started: string[] = [];
  act: Body = () => undefined;
  #next: Body | undefined;

  providers(definitions: readonly JobDefinition<Work>[]): Type[] {
    const handle = (work: Work, context: JobContext): unknown => {
      this.started.push(`${work.key}${work.no}`);
      const body = this.#next ?? this.act;
      this.#next = undefined;
      return body(context, work);
    };
    return definitions.map((definition) => {
      @Injectable()
      class Handler {
        @Job(definition)
        run(work: Work, context: JobContext): unknown {
          return handle(work, context);
        }
      }
      return Handler;
    });
  }

  /** Starts the next job and leaves it running. Rejects as `runNext` does. */
  async start(tester: RatchetTester): Promise<Staying> {
    const [begun, ending] = [deferred<Omit<Staying, 'end'>>(), deferred<Body | undefined>()];
    this.#next = async (context, work) => {
      begun.resolve({ id: context.jobId, label: `${work.key}${work.no}` });
      context.signal.addEventListener('abort', () => ending.resolve(undefined));
      return (await ending.promise)?.(context, work);
    };
    const ran = tester.runNext();
    await Promise.race([begun.promise, ran]).finally(() => (this.#next = undefined));
    return {
      ...(await begun.promise),
      end: (body) => {
        ending.resolve(body);
        return ran;
      },
    };
  }
}

export function fail(error: Error): () => never {
  return () => {
    throw error;
  };
}

export const serviceDown = (retryAfter: number | string): Error =>
  Object.assign(new Error('429'), { retryAfter });
