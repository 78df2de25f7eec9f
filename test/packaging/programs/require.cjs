/** The packed module by `require`: the same classes as by `import`, and every entry loads. */
const ratchet = require('nestjs-ratchet');
const classes = require('nestjs-ratchet/class-validator');
const cls = require('nestjs-ratchet/cls');
const embedded = require('nestjs-ratchet/embedded');
const health = require('nestjs-ratchet/health');
const memory = require('nestjs-ratchet/memory');
const metrics = require('nestjs-ratchet/metrics');
const postgres = require('nestjs-ratchet/postgres');
const store = require('nestjs-ratchet/store');
const producer = require('nestjs-ratchet/metric-producer');
const testing = require('nestjs-ratchet/testing');
const { version } = require('nestjs-ratchet/package.json');

import('nestjs-ratchet').then((imported) => {
  const one = imported.JobScheduler === ratchet.JobScheduler;
  const loaded = [
    ratchet.RatchetModule,
    classes.classSchema,
    cls.fromCls().transaction,
    embedded.startEmbeddedPostgres,
    health.RatchetHealthModule,
    memory.memoryStore,
    postgres.postgresStore,
    store.StoreError,
    metrics.RatchetMetricsModule,
    producer.RatchetMetricProducer,
    testing.RatchetTestingModule,
  ].every((entry) => typeof entry === 'function');
  console.log(`${one} ${loaded} ${version}`);
});
