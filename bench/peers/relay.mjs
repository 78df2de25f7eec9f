/**
 * A TCP relay that makes the database seem about 2 ms away, like a server in another zone of the same region. It holds
 * all data for 1 ms in each direction. The runner forks it with the server's address, and gets the relay's port back.
 */
import { connect, createServer } from 'node:net';
import { now } from './numbers.mjs';

const DELAY_MS = 1;
/** Timers fire on whole milliseconds. Data is passed on at the nearest tick, so that the delay is right on average. */
const HALF_TICK_MS = 0.5;

const target = JSON.parse(process.argv[2]);
const held = [];

function hold(action) {
  if (held.push({ dueAt: now() + DELAY_MS, action }) === 1) setTimeout(release, DELAY_MS);
}

function release() {
  while (held[0]?.dueAt <= now() + HALF_TICK_MS) held.shift().action();
  if (held.length > 0) setTimeout(release, DELAY_MS);
}

function forward(from, to) {
  from.on('data', (data) => hold(() => to.write(data)));
  from.on('close', () => hold(() => to.end()));
  from.on('error', () => {}); // The event `close` follows.
}

const relay = createServer({ noDelay: true }, (client) => {
  const server = connect({ ...target, noDelay: true });
  forward(client, server);
  forward(server, client);
});
relay.listen(0, '127.0.0.1', () => process.send(relay.address().port));
process.on('disconnect', () => process.exit());
