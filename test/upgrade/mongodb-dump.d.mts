import { type Db } from 'mongodb';

/** Loads the collections of a fixture whose names start with one of the prefixes and a dot. */
export function loadDump(db: Db, text: string, prefixes: readonly string[]): Promise<void>;
