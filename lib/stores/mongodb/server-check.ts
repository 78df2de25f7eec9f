/**
 * Rejects a server on which the store cannot run. `Database.readClock` calls this file with every description of the
 * server. So the check also precedes the first request of an app that has started without its server.
 */
import type { Db, Document } from 'mongodb';
import { ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import type { ClientLink } from './client.js';

/** The wire version of MongoDB 7.0. */
const MIN_WIRE_VERSION = 21;
export const INITIATE = `run "mongosh --eval 'rs.initiate()'" once`;
export const MAKE_REPLICA_SET =
  `Restart the server with "mongod --replSet rs0", and then ${INITIATE}. The data stays as it is. ` +
  'A server with authentication also needs "--keyFile mongo.key", and mongosh then needs the login of an administrator. ' +
  'Create that file with "openssl rand -base64 756 > mongo.key && chmod 400 mongo.key", as the user that runs mongod.';

export async function requireFitServer(link: ClientLink, db: Db, hello: Document): Promise<void> {
  if ((hello['maxWireVersion'] as number) < MIN_WIRE_VERSION) {
    const { version } = await db.command({ buildInfo: 1 });
    throw ratchetError('DATABASE_VERSION', String(version), { product: 'MongoDB', version: 7 });
  }
  if (hello['msg'] === 'isdbgrid' || hello['setName'] !== undefined || hello['isreplicaset']) return;
  throw unfitServer(
    link,
    'a standalone MongoDB server, which has no transactions. Ratchet needs a replica set, and one member is ' +
      `enough. ${MAKE_REPLICA_SET}`,
  );
}

export function unfitServer(link: ClientLink, server: string): RatchetErrorOf<'INVALID_OPTION'> {
  const problems = [{ option: link.isApps ? 'client' : 'url', problem: `points to ${server}` }];
  return ratchetError('INVALID_OPTION', problems, undefined, 'mongoStore');
}
