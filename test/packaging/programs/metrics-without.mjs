/** The packed module where one peer of the metrics cannot be imported: the other receiver works all the same. */
import 'reflect-metadata';
import { register } from 'node:module';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';

const hooks = `export const resolve = (name, context, next) => next(name === '${process.argv[2]}' ? './absent.js' : name, context);`;
register(`data:text/javascript,${encodeURIComponent(hooks)}`);
const { RatchetMetricsModule } = await import('nestjs-ratchet/metrics');

const ends = [];
for (const options of [{ prometheus: true }, { openTelemetry: true }]) {
  class AppModule {}
  Module({ imports: [RatchetTestingModule.forRoot(), RatchetMetricsModule.forRoot(options)] })(AppModule);
  try {
    const app = await NestFactory.createApplicationContext(AppModule, { logger: false, abortOnError: false });
    await app.close();
    ends.push('boots');
  } catch ({ code, packageName }) {
    ends.push(`${code} ${packageName}`);
  }
}
console.log(ends.join(', '));
