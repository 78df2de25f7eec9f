/**
 * The database of the app that the fixtures come from, on PostgreSQL or MongoDB. fill.mjs uses it with the last release, and the
 * specs with today's code. Handlers note their calls in `outside.call`, which is part of a fixture.
 */

export const isMongoUrl = (url) => url.startsWith('mongodb');

/** @param mongoStore - the function of the release that runs. Only a MongoDB URL needs it. */
export function ownConnection(url, mongoStore) {
  return isMongoUrl(url) ? { store: mongoStore({ url }) } : { connection: url };
}

export async function openAppDatabase(url, mongoStore) {
  const database = await (isMongoUrl(url) ? openMongoDb(url, mongoStore) : openPostgres(url));
  return { ...database, url, ownConnection: () => ownConnection(url, mongoStore) };
}

async function openPostgres(url) {
  const { DataSource } = await import('typeorm');
  const source = await new DataSource({ type: 'postgres', url, poolSize: 20 }).initialize();
  await source.query(`
    create schema if not exists outside;
    create table if not exists outside.call (no serial, job uuid, name text, key text, release text)`);
  return {
    options: { dataSource: source },
    query: (text, parameters) => source.query(text, parameters),
    async addCall({ job, name, key, release }, transaction = source) {
      const row = [job, name, key, release];
      await transaction.query(
        'insert into outside.call (job, name, key, release) values ($1, $2, $3, $4)',
        row,
      );
    },
    transaction: (work) => source.transaction(work),
    async tablesWith(schema, text) {
      const found = [];
      const tables = await source.query('select tablename as name from pg_tables where schemaname = $1', [
        schema,
      ]);
      for (const { name } of tables) {
        const rows = await source.query(
          `select from only ${schema}.${name} t where strpos(t::text, $1) > 0`,
          [text],
        );
        if (rows.length > 0) found.push(name);
      }
      return found.sort();
    },
    ageKeys: (ms) =>
      source.query(
        'update ratchet.idempotency_key set expires_at = expires_at - $1::interval, named_until = named_until - $1::interval',
        [`${ms} milliseconds`],
      ),
    countKeys: async () => (await source.query('select from ratchet.idempotency_key')).length,
    migrations: async () =>
      (await source.query('select version from ratchet.migration order by 1')).map(({ version }) => version),
    wake: (id) => source.query('update ratchet.job set scheduled_at = now() where id = $1', [id]),
    calls: () => source.query('select job, name, key, release from outside.call order by no'),
    close: () => source.destroy(),
  };
}

async function openMongoDb(url, mongoStore) {
  const { MongoClient } = await import('mongodb');
  const client = await MongoClient.connect(url);
  const calls = await client.db().createCollection('outside.call');
  const counter = client.db().collection('outside.counter');
  return {
    options: { store: mongoStore({ client, url }) },
    async addCall(call, session) {
      // The counter gives the calls of all processes one order.
      const { no } = await counter.findOneAndUpdate(
        { _id: 'call' },
        { $inc: { no: 1 } },
        { upsert: true, returnDocument: 'after' },
      );
      await calls.insertOne({ _id: no, ...call }, { session });
    },
    transaction: (work) => client.withSession((session) => session.withTransaction(work)),
    async tablesWith(schema, text) {
      const found = [];
      for (const collection of await client.db().collections()) {
        const [prefix, name] = collection.collectionName.split('.');
        if (prefix === schema && JSON.stringify(await collection.find().toArray()).includes(text))
          found.push(name);
      }
      return found.sort();
    },
    async ageKeys(ms) {
      for (const field of ['expiresAt', 'periodEndsAt'])
        await client
          .db()
          .collection('ratchet.key')
          .updateMany({ [field]: { $exists: true } }, [
            { $set: { [field]: { $subtract: [`$${field}`, ms] } } },
          ]);
    },
    countKeys: () => client.db().collection('ratchet.key').countDocuments(),
    migrations: () => client.db().collection('ratchet.migration').distinct('_id'),
    wake: (_id) =>
      client
        .db()
        .collection('ratchet.job')
        .updateOne({ _id }, { $set: { scheduledAt: new Date() } }),
    calls: () => calls.find().sort({ _id: 1 }).project({ _id: 0 }).toArray(),
    close: () => client.close(),
  };
}
