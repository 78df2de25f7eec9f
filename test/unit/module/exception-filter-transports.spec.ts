/** Tests that `RatchetExceptionFilter` changes nothing on the transports that it does not serve. */
import { once } from 'node:events';
import { expect, it } from '@jest/globals';
import { type ArgumentsHost, Catch, Module, UseFilters } from '@nestjs/common';
import { APP_FILTER, ExternalContextCreator, HttpAdapterHost, NestFactory } from '@nestjs/core';
import { WsAdapter } from '@nestjs/platform-ws';
import { SubscribeMessage, WebSocketGateway } from '@nestjs/websockets';
import { RatchetExceptionFilter } from 'nestjs-ratchet';
import { ratchetError } from 'nestjs-ratchet/store';

const error = ratchetError('JOB_NOT_FOUND', '01a2d578-f2e5-7c04-8b15-b4815c0e5cd5');

@Catch()
class OwnFilter {
  catch(_: unknown, host: ArgumentsHost): string {
    if (host.getType() === 'ws') host.switchToWs().getClient<WebSocket>().send('{"event":"own"}');
    return 'own answer';
  }
}

@WebSocketGateway()
class Gateway {
  @SubscribeMessage('plain')
  plain(): never {
    throw error;
  }

  @SubscribeMessage('filtered')
  @UseFilters(RatchetExceptionFilter)
  filtered(): never {
    throw error;
  }

  @SubscribeMessage('instance')
  @UseFilters(new RatchetExceptionFilter(new HttpAdapterHost()))
  instance(): never {
    throw error;
  }

  @SubscribeMessage('both')
  @UseFilters(OwnFilter, RatchetExceptionFilter)
  both(): never {
    throw error;
  }
}

const asGlobal = (useClass: typeof OwnFilter | typeof RatchetExceptionFilter) => ({
  provide: APP_FILTER,
  useClass,
});

@Module({ providers: [Gateway, asGlobal(RatchetExceptionFilter)] })
class App {}

@Module({ providers: [Gateway, asGlobal(OwnFilter), asGlobal(RatchetExceptionFilter)] })
class AppWithOwnFilter {}

async function askGateway(pattern: string): Promise<unknown> {
  const app = await NestFactory.create(App, { logger: false });
  await app.useWebSocketAdapter(new WsAdapter(app)).listen(0, '127.0.0.1');
  const client = new WebSocket((await app.getUrl()).replace('http', 'ws'));
  try {
    await once(client, 'open');
    client.send(JSON.stringify({ event: pattern, data: 1 }));
    const [reply] = (await once(client, 'message', { signal: AbortSignal.timeout(10_000) })) as [
      { data: string },
    ];
    return JSON.parse(reply.data);
  } finally {
    client.close();
    await app.close();
  }
}

async function askCustomTransport(module: typeof App): Promise<unknown> {
  const app = await NestFactory.create(module, { logger: false });
  await app.useWebSocketAdapter(new WsAdapter(app)).init();
  const gateway = app.get(Gateway);
  const call = app
    .get(ExternalContextCreator)
    .create(
      gateway,
      () => gateway.plain(),
      'plain',
      undefined,
      undefined,
      undefined,
      undefined,
      undefined,
      'chat',
    );
  try {
    return await call();
  } finally {
    await app.close();
  }
}

it.each(['plain', 'filtered', 'instance'])(
  "the client of a gateway gets Nest's default answer: %s",
  async (pattern) => {
    expect(await askGateway(pattern)).toEqual({
      event: 'exception',
      data: { status: 'error', message: 'Internal server error', cause: { pattern, data: 1 } },
    });
  },
);

it("the client of a gateway gets the answer of the gateway's own filter", async () => {
  expect(await askGateway('both')).toEqual({ event: 'own' });
});

it('a custom transport gets the original error', async () => {
  await expect(askCustomTransport(App)).rejects.toBe(error);
});

it("a custom transport gets the answer of the app's filter that catches everything", async () => {
  expect(await askCustomTransport(AppWithOwnFilter)).toBe('own answer');
});
