/**
 * An app with nestjs-cls, which loads that package by `import` or by `require`, as the first argument says. The package has a copy for
 * each way, and `fromCls` must work with the app's copy.
 */
require('reflect-metadata');
const { Inject, Module, UseGuards } = require('@nestjs/common');
const { NestFactory } = require('@nestjs/core');
const { defineJob, Job, JobScheduler, RatchetModule } = require('nestjs-ratchet');
const { fromCls } = require('nestjs-ratchet/cls');
const { memoryStore } = require('nestjs-ratchet/memory');

const load = (name) => (process.argv[2] === 'import' ? import(name) : require(name));

async function main() {
  const { ClsGuard, ClsModule, ClsService } = await load('nestjs-cls');
  const { ClsPluginTransactional, NoOpTransactionalAdapter } = await load('@nestjs-cls/transactional');
  const Greet = defineJob('greet');

  class Jobs {
    greet() {
      return `${this.cls.get('user')} ${this.account.owner}`;
    }
  }
  Inject(ClsService)(Jobs.prototype, 'cls');
  Inject('account')(Jobs.prototype, 'account');
  Job(Greet)(Jobs.prototype, 'greet', Object.getOwnPropertyDescriptor(Jobs.prototype, 'greet'));
  // This guard would replace the restored values with an empty store.
  UseGuards(ClsGuard)(Jobs);

  const adapter = new NoOpTransactionalAdapter({ tx: { name: 'client' }, disableWarning: true });
  const options = fromCls({ keys: ['user'] });
  class AppModule {}
  Module({
    imports: [
      ClsModule.forRoot({ global: true, plugins: [new ClsPluginTransactional({ adapter })] }),
      ClsModule.forFeatureAsync({
        provide: 'account',
        inject: [ClsService],
        useFactory: (cls) => ({ owner: cls.get('user') }),
      }),
      RatchetModule.forRoot({ store: memoryStore(), ...options }),
    ],
    providers: [Jobs],
  })(AppModule);

  const app = await NestFactory.createApplicationContext(AppModule, { logger: ['error'] });
  const job = await app.get(ClsService).runWith({ user: 'Ada' }, () => app.get(JobScheduler).enqueue(Greet));
  console.log(await job.result(), options.transaction()?.name);
  await app.close();
}

void main();
