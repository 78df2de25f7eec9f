/** Sets up the app on PostgreSQL or MongoDB, and tells Ratchet where the tenant comes from. */
import { type DynamicModule, Module } from '@nestjs/common';
import { ClsModule, type ClsService } from 'nestjs-cls';
import { RatchetModule } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Agent } from './agent.js';
import { AssistantController } from './assistant.controller.js';
import { Model, type ModelOptions } from './model.js';

@Module({ controllers: [AssistantController], providers: [Agent] })
export class AssistantModule {
  static forRoot(url: string | undefined, model: ModelOptions): DynamicModule {
    return {
      module: AssistantModule,
      imports: [
        ClsModule.forRoot({ global: true, middleware: { mount: true, setup: authenticate } }),
        RatchetModule.forRoot({
          ...databaseOf(url),
          ...fromCls({ tenant: 'tenantId' }),
          schema: 'assistant_jobs',
          // A model call mostly waits, so one replica can run many.
          concurrency: 100,
          // After a crash, a user waits for this long until another replica answers.
          heartbeat: { grace: '5s' },
        }),
      ],
      providers: [{ provide: Model, useValue: new Model(model) }],
    };
  }
}

function databaseOf(url: string | undefined) {
  if (!url) return { database: { embedded: { dataDir: '.ratchet/sample-assistant' } } };
  return url.startsWith('mongodb')
    ? { store: mongoStore({ url, database: 'ratchet_sample' }) }
    : { connection: url };
}

/** The sample trusts the URL. A real app reads a session cookie, because `EventSource` cannot send other headers. */
function authenticate(cls: ClsService, { query }: { query: { tenant?: string } }): void {
  cls.set('tenantId', query.tenant || 'acme');
}
