import { inspect } from 'node:util';
import { describe, expect, it } from '@jest/globals';
import { MongoClient } from 'mongodb';
import { mongoStore } from '../../../lib/stores/mongodb/index.js';
import { databaseInUrl, withUrlDefault } from '../../../lib/stores/mongodb/url.js';
import { cli } from '../../support/terminal.js';

describe('a MongoDB URL', () => {
  it.each([
    ['mongodb://a:1,b:2', 'mongodb://a:1,b:2/?waitMS=5'],
    ['mongodb://a/shop?tls=true', 'mongodb://a/shop?tls=true&waitMS=5'],
    ['mongodb://a/?WAITms=9', 'mongodb://a/?WAITms=9'],
  ])('gets a default, so that %s becomes %s', (url, expected) => {
    expect(withUrlDefault(url, 'waitMS', 5)).toBe(expected);
  });

  it.each([
    'mongodb://ann:p%40ss+w$&rd%25@[::1]:1,b:2/sh%C3%B6p?replicaSet=a%20b+c%2Bd&authSource=$external',
    'mongodb://%2Ftmp%2Fm.sock/shop?readPreference=nearest&readPreferenceTags=a:1,b:2&readPreferenceTags=',
  ])('means the same to the driver after it got a default: %s', (url) => {
    const read = (text: string) => {
      const { hosts, credentials, dbName, replicaSet, readPreference } = new MongoClient(text).options;
      return { hosts, credentials, dbName, replicaSet, readPreference };
    };
    expect(read(withUrlDefault(url, 'appName', 'ratchet:1/heartbeat'))).toEqual(read(url));
    expect(databaseInUrl(url)).toBe(read(url).dbName);
  });

  it.each([
    'mongodb://ann:s3c#ret@db/shop',
    'mongodb://ann:s3c@ret@db/shop',
    'mongodb://ann:s3c%ret@db/shop',
    'mongodb://ann/s3c:ret@db/shop',
    'mongodb+srv://ann:s3cret@db:27017/shop',
    'mongodb://ann:s3cret@/shop',
  ])('is rejected at once as %s, and no error shows the password', async (url) => {
    const error: unknown = await Promise.resolve({ url })
      .then(mongoStore)
      .catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ message: expect.stringContaining('url is not a valid MongoDB URL') });
    const ran = await cli(url, 'status');
    expect(ran).toMatchObject({
      code: 2,
      err: expect.stringContaining('DATABASE_URL is not a valid MongoDB URL'),
    });
    expect(inspect([error, ran], { depth: 9 })).not.toContain('s3c');
  });
});
