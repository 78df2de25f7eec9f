import { type ClusterCoordinator, type RatchetModuleOptions } from 'nestjs-ratchet';
import { AmqpCoordinator } from 'nestjs-ratchet/amqp';
import { NatsCoordinator } from 'nestjs-ratchet/nats';
import { RedisCoordinator } from 'nestjs-ratchet/redis';

/** The option `coordinator` for the broker that COORDINATOR_URL names. Without one, PostgreSQL carries the wakeups. */
export function coordinatorByUrl(url = process.env['COORDINATOR_URL']): RatchetModuleOptions['coordinator'] {
  // By a factory: Ratchet closes what it has made.
  return url?.trim() ? { useFactory: () => coordinatorOf(url.trim()) } : undefined;
}

function coordinatorOf(url: string): ClusterCoordinator {
  if (/^rediss?:/i.test(url)) return new RedisCoordinator(url);
  if (/^(nats|tls):/i.test(url)) return new NatsCoordinator(url);
  if (/^amqps?:/i.test(url)) return new AmqpCoordinator(url);
  throw new Error('COORDINATOR_URL must begin with redis://, nats:// or amqp://');
}
