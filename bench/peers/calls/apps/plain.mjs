/**
 * The work that is needed: the database's driver and one table whose rows are about as large as a job. Every statement is
 * prepared, and finds its rows by their primary key.
 */
import { textOf } from '../../numbers.mjs';
import { range } from '../rows/shapes.mjs';

const TEXT = textOf(300);

/** Loads only the driver of the store, because some rows measure the start of a process. */
export const open = ({ store, url }) => (store === 'mongodb' ? openMongo(url) : openPostgres(url));

async function openPostgres(url) {
  const { default: pg } = await import('pg');
  const pool = new pg.Pool({ connectionString: url });
  async function appFor(name) {
    const table = `"${name}"`;
    await pool.query(
      `create table ${table} (id int primary key, n int not null default 0, text text not null)`,
    );
    const prepared = (verb, text) => (from, count) =>
      pool.query({ name: `${name} ${verb}`, text, values: [from, from + count] });
    return {
      insert: prepared(
        'insert',
        `insert into ${table} select generate_series($1::int, $2::int - 1), 0, '${TEXT}'`,
      ),
      read: prepared('read', `select * from ${table} where id >= $1 and id < $2`),
      count: prepared('count', `select count(*) from ${table} where id >= $1 and id < $2`),
      update: prepared('update', `update ${table} set n = n + 1 where id >= $1 and id < $2`),
    };
  }
  return { appFor, close: () => pool.end() };
}

async function openMongo(url) {
  const { MongoClient } = await import('mongodb');
  const client = await MongoClient.connect(url);
  async function appFor(name) {
    const rows = await client.db().createCollection(name);
    const filterOf = (from, count) => ({ _id: count === 1 ? from : { $gte: from, $lt: from + count } });
    return {
      insert: (from, count) =>
        rows.insertMany(range(count).map((n) => ({ _id: from + n, n: 0, text: TEXT }))),
      read: (from, count) => rows.find(filterOf(from, count), { batchSize: count + 1 }).toArray(),
      count: (from, count) => rows.countDocuments(filterOf(from, count)),
      update: (from, count) => rows.updateMany(filterOf(from, count), { $inc: { n: 1 } }),
    };
  }
  return { appFor, close: () => client.close() };
}
