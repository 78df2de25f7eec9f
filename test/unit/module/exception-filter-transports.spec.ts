/** Tests that `RatchetExceptionFilter` changes nothing on the transports that it does not serve. */
import { once } from 'node:events';
import { expect, it } from '@jest/globals';
import { Module, UseFilters } from '@nestjs/common';
import { APP_FILTER, ExternalContextCreator, NestFactory } from '@nestjs/core';
import { WsAdapter } from '@nestjs/platform-ws';
import { SubscribeMessage, WebSocketGateway } from '@nestjs/websockets';
import { RatchetExceptionFilter } from 'nestjs-ratchet';
import { ratchetError } from 'nestjs-ratchet/store';

const error = ratchetError('JOB_NOT_FOUND', '01a2d578-f2e5-7c04-8b15-b4815c0e5cd5');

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
}

@Module({ providers: [Gateway, { provide: APP_FILTER, useClass: RatchetExceptionFilter }] })
class App {}

it('the client of a WebSocket gateway gets the same answer with the filter as without it', async () => {
  const app = await NestFactory.create(App, { logger: false });
  await app.useWebSocketAdapter(new WsAdapter(app)).listen(0, '127.0.0.1');
  const client = new WebSocket((await app.getUrl()).replace('http', 'ws'));
  try {
    await once(client, 'open');
    for (const pattern of ['plain', 'filtered']) {
      client.send(JSON.stringify({ event: pattern, data: 1 }));
      const [reply] = (await once(client, 'message', { signal: AbortSignal.timeout(10_000) })) as [
        { data: string },
      ];
      expect(JSON.parse(reply.data)).toEqual({
        event: 'exception',
        data: { status: 'error', message: 'Internal server error', cause: { pattern, data: 1 } },
      });
    }
  } finally {
    client.close();
    await app.close();
  }
});

it('a custom transport gets the original error', async () => {
  const app = await NestFactory.create(App, { logger: false });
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
    await expect(call()).rejects.toBe(error);
  } finally {
    await app.close();
  }
});
