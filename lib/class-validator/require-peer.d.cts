/** Declares the types of require-peer.cjs, which peers.ts imports. */
export function requirePeer(name: 'class-validator' | 'class-transformer'): unknown;
