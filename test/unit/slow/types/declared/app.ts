/**
 * An app that declares its transaction type. The declaration holds for a whole program, so tsconfig.json leaves this
 * folder out. types.spec.ts compiles this file against the sources, and tools/fixtures.mjs against the packed package.
 */
import {
  defineJob,
  type EnqueueOptions,
  Job,
  JobContext,
  JobTransactionContext,
  TransactionalJobContext,
  type TransactionalStepContext,
} from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';

interface Tx {
  query(text: string): Promise<'rows'>;
}

declare module 'nestjs-ratchet' {
  interface RatchetTypes {
    transaction: Tx;
  }
}

type IsSame<One, Other> = [One, Other] extends [Other, One] ? (0 extends 1 & One ? false : true) : false;
/** Compiles only for an argument of exactly the type `Tx`, and not for `never` or `any`. */
declare function isTx<Given>(given: Given, ...proof: IsSame<Given, Tx> extends true ? [] : [never]): void;

const Work = defineJob<number>('work');

export class Jobs {
  @Job(Work)
  async steps(_: number, ctx: JobContext): Promise<void> {
    await ctx.step('inferred', ({ transaction }) => isTx(transaction), {
      transactional: true,
      compensate: (_, { transaction }) => isTx(transaction),
    });
    await ctx.step('named', (step: TransactionalStepContext) => isTx(step.transaction), {
      transactional: true,
    });
    await ctx.step('other', (step: TransactionalStepContext<Date>) => step.transaction.getTime(), {
      transactional: true,
    });
    // @ts-expect-error a step without the option has no transaction
    await ctx.step('plain', (step: TransactionalStepContext) => step.transaction);
  }

  @Job(Work, { transactional: true })
  anyClient(_: number, ctx: JobTransactionContext): EnqueueOptions {
    isTx(ctx.transaction);
    return { transaction: ctx.transaction };
  }

  @Job('inline', { transactional: true })
  withManager(_: number, ctx: TransactionalJobContext<number>): void {
    isTx(ctx.transaction);
  }

  // @ts-expect-error the handler asks for another type than the declared one
  @Job(Work, { transactional: true })
  mismatch(_: number, ctx: JobTransactionContext<Date>): number {
    return ctx.transaction.getTime();
  }
}

new Jobs().anyClient(1, createJobContext({ transaction: {} }));
