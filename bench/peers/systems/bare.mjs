/** Ratchet's statements in a loop of `pg` alone: what the database allows. It calls no handler, and only drains. */
import { drainBare } from '../../bare.mjs';
import { NAME } from './ratchet.mjs';

export { storage } from './ratchet.mjs';

export const open = ({ url, slots }) => drainBare({ url, name: NAME, slots });
