/** Tests what is special about Prisma. contract.spec.ts tests the rules that hold for every client. */
import { expect, it } from '@jest/globals';
import { JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { Test } from '@nestjs/testing';
import { createTestDatabase } from '../../support/database.js';
import { captureLogs } from '../../support/engine-node.js';
import { prismaOn } from './prisma-client.js';
import { poolOn } from './set-ups.js';

type Hook = (call: { args: unknown; query: (args: unknown) => unknown }) => unknown;

it('warns once about a query extension that starts transactions, and not about other extensions', async () => {
  const database = await createTestDatabase();
  const pool = poolOn(database.url);
  const prisma = prismaOn(pool);
  const app = await Test.createTestingModule({
    imports: [RatchetModule.forRoot({ connection: database.url, worker: false })],
  }).compile();
  const logs = captureLogs();
  async function warningsAfter($allOperations: Hook): Promise<number> {
    await prisma
      .$extends({ query: { $allModels: { $allOperations } } })
      .$extends({ client: {} })
      .$transaction((transaction) => app.get(JobScheduler).enqueueNamed('mail', 1, { transaction }));
    return logs.filter(({ line }) => line.includes('row-level security')).length;
  }
  try {
    await app.init();
    const forTenant: Hook = ({ args, query }) => prisma.$transaction([query(args)] as never);
    expect(await warningsAfter(({ args, query }) => query(args))).toBe(0);
    expect([await warningsAfter(forTenant), await warningsAfter(forTenant)]).toEqual([1, 1]);
    expect(logs.filter(({ line }) => line.includes('that mentions $transaction'))).toHaveLength(1);
  } finally {
    await app.close();
    await prisma.$disconnect();
    await pool.end();
    await database.drop();
  }
});
