export function requirePeer(name: 'class-validator' | 'class-transformer'): unknown;
