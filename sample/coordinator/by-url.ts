import { type ClusterCoordinator, type RatchetModuleOptions } from 'nestjs-ratchet';
import { AmqpCoordinator } from 'nestjs-ratchet/amqp';
import { NatsCoordinator } from 'nestjs-ratchet/nats';
import { RedisCoordinator } from 'nestjs-ratchet/redis';
import { StompCoordinator } from 'nestjs-ratchet/stomp';

/**
 * Returns the `coordinator` option for the broker in COORDINATOR_URL. If the variable is not set, wakeups go through
 * PostgreSQL.
 */
export function coordinatorByUrl(url = process.env['COORDINATOR_URL']): RatchetModuleOptions['coordinator'] {
  // Use a factory, because Ratchet then closes the coordinator at shutdown.
  return url?.trim() ? { useFactory: () => coordinatorOf(url.trim()) } : undefined;
}

function coordinatorOf(url: string): ClusterCoordinator {
  if (/^rediss?:/i.test(url)) return new RedisCoordinator(url);
  if (/^(nats|tls):/i.test(url)) return new NatsCoordinator(url);
  if (/^amqps?:/i.test(url)) return new AmqpCoordinator(url);
  if (/^(stomp[\w+]*|failover):/i.test(url)) return new StompCoordinator(url);
  throw new Error('COORDINATOR_URL must start with redis://, nats://, amqp:// or stomp://');
}
