/**
 * Recognizes the objects of MongoDB's driver and of Mongoose that a result must not contain. `JsonWriter` calls this file.
 * Their fields hold the whole client with its password, instead of documents.
 */
import { hasMethod } from './lazy-values.js';

interface MongoObject {
  /** A handler's result gets this string instead of the object. */
  readonly placeholder: string;
  /** A step's result is rejected with this text. */
  readonly problem: string;
  /** An object matches if it has all methods of one of these lists. */
  readonly shapes: readonly (readonly string[])[];
}

const OBJECTS: readonly MongoObject[] = [
  {
    placeholder: '[cursor]',
    problem: 'is a MongoDB cursor. Read it with await cursor.toArray()',
    shapes: [
      ['tryNext', 'toArray'],
      ['eachAsync', 'toArray'],
    ],
  },
  {
    placeholder: '[query]',
    problem: 'is a Mongoose query that has not run. Await the query',
    shapes: [['exec', 'then', 'collation']],
  },
  {
    placeholder: '[client]',
    problem: 'is a client, database, collection or session of MongoDB. Return only data',
    shapes: [
      ['startSession', 'watch', 'close'],
      ['createIndex', 'aggregate', 'watch'],
      ['advanceClusterTime'],
    ],
  },
];

export function mongoObjectOf(value: object): MongoObject | undefined {
  return OBJECTS.find(({ shapes }) => shapes.some((names) => names.every((name) => hasMethod(value, name))));
}
