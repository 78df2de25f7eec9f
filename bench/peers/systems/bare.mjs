/** Ratchet's statements in a loop of `pg` alone: what the database allows. It calls no handler, and only drains. */
import { drainBare } from '../../bare.mjs';
import { NAME } from './ratchet.mjs';

export { storage } from './ratchet.mjs';

const dist = new URL('.', import.meta.resolve('nestjs-ratchet')).href;

export const open = ({ url, slots }) => drainBare({ url, dist, name: NAME, slots });
