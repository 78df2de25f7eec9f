import { createHash } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';

/** Migrations are built from constants that other code shares, so an edit elsewhere can change their SQL. Add to this list with each release. */
const RELEASED = [
  'a5e24bd3f97ea85f',
  '4869cee734749e3a',
  '674fbfcab5a50d8e',
  '636d01668d1ca629',
  '34df8b23be06b9c2',
  '74a00d1d330ccec9',
  '8f2d1e70aa216e24',
  'f50c4e015876d1bc',
  '886393338ee8e595',
  'b7706def8a7bc399',
  'ad99f74bfd5eccc9',
];

it('the SQL of every released migration is the same as in its release', () => {
  const hashes = MIGRATIONS.map(({ sql }) => createHash('sha256').update(sql).digest('hex').slice(0, 16));
  expect(hashes.slice(0, RELEASED.length)).toEqual(RELEASED);
});
