import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, type LoggerService } from '@nestjs/common';
import { Job, RatchetModule } from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps } from '../../support/module/app.js';

const apps = new Apps();
let database: TestDatabase;
let lines: string[] = [];

const collector: LoggerService = {
  log: (message: unknown, context: unknown) => void lines.push(`${String(context)}: ${String(message)}`),
  error: () => undefined,
  warn: () => undefined,
};

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

@Injectable()
class Jobs {
  @Job('mail.send')
  send(): void {}
  @Job('report.build')
  build(): void {}
}

async function bootLine(options: object): Promise<string | undefined> {
  lines = [];
  const ratchet = RatchetModule.forRoot({ connection: database.url, ...options });
  await apps.boot({ imports: [ratchet], providers: [Jobs] }, (builder) => builder.setLogger(collector));
  return lines.find((line) => line.startsWith('RatchetModule: nestjs-ratchet'));
}

describe('the log line at boot', () => {
  it('names the node, handlers, schema and connections', async () => {
    expect(await bootLine({ nodeId: 'pod-1' })).toMatch(
      /^RatchetModule: nestjs-ratchet \d+\.\d+\.\d+\S*: Node pod-1 has 2 handlers \(mail\.send, report\.build\)\. It uses the schema ratchet and the coordinator PostgresCoordinator\. It opens 4 dedicated connections, and up to 1 more under load \(max_connections is \d+\)\.$/,
    );
  });

  it('says that a process only enqueues', async () => {
    expect(await bootLine({ worker: false })).toMatch(
      /: This process only enqueues jobs \(worker: false\)\. .* 0 dedicated connections/,
    );
  });

  it('says that a process only drains', async () => {
    expect(await bootLine({ worker: 'drain', nodeId: 'pod-2' })).toMatch(
      /: Node pod-2 runs no jobs, but recovers the jobs of stopped nodes \(worker: 'drain'\)\. .* 4 dedicated connections/,
    );
  });

  it('does not contain the database name', async () => {
    await bootLine({});
    expect(lines.join()).not.toContain(database.name);
  });
});
