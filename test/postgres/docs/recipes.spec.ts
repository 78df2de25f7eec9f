import { pathToFileURL } from 'node:url';
import { describe, expect, it } from '@jest/globals';
import { ClsPluginTransactional, TransactionHost } from '@nestjs-cls/transactional';
import { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm';
import { type DynamicModule, Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { TypeOrmModule } from '@nestjs/typeorm';
import { ClsModule, ClsService, ClsServiceManager } from 'nestjs-cls';
import { defineJob, Job, JobScheduler } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { snippetsOf, writeSnippets } from '../../unit/docs/markdown.js';

const SaveNote = defineJob<{ fails: boolean }>('note.save', { maxRetries: 0 });

@Injectable()
class NoteJobs {
  @Job(SaveNote, { transactional: true })
  async save({ fails }: { fails: boolean }): Promise<void> {
    const tenant = ClsServiceManager.getClsService().get<string>('tenantId');
    const manager = TransactionHost.getInstance().tx as DataSource['manager'];
    await manager.query('insert into note values ($1)', [tenant]);
    if (fails) throw new Error('not this one');
  }
}

describe('the recipe for tenants', () => {
  it("runs a handler as the tenant of the enqueue, and commits a service's writes with the job", async () => {
    const files = writeSnippets(snippetsOf('docs/jobs/context.md', 'ts'), 'recipes');
    const path = files.find(({ fileName }) => fileName === 'jobs.module.ts')?.path ?? 'missing';
    const { JobsModule } = (await import(pathToFileURL(path).href)) as {
      JobsModule: DynamicModule;
    };
    const database = await createMigratedDatabase();
    await database.query('create table note (tenant text)');
    const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource });
    const app = await Test.createTestingModule({
      imports: [
        TypeOrmModule.forRoot({ type: 'postgres', url: database.url }),
        ClsModule.forRoot({ global: true, plugins: [new ClsPluginTransactional({ adapter })] }),
        ClsModule.forFeatureAsync({ provide: 'account', useFactory: () => ({}) }),
        JobsModule,
      ],
      providers: [NoteJobs],
    }).compile();
    try {
      await app.init();
      const saveAs = async (tenant: string, fails: boolean): Promise<unknown> => {
        const enqueue = () => app.get(JobScheduler).enqueue(SaveNote, { fails });
        return (await app.get(ClsService).runWith({ tenantId: tenant } as never, enqueue)).result();
      };
      await saveAs('acme', false);
      await expect(saveAs('globex', true)).rejects.toThrow('not this one');
      expect(await database.query('select tenant from note')).toEqual([{ tenant: 'acme' }]);
    } finally {
      await app.close();
      await database.drop();
    }
  });
});
