/** The part of a store behind the commands `migrate` and `status`. It can be used before `open`, on a database without Ratchet's tables. */
export interface Migrations {
  /** The migrations of this release, oldest first. Their versions count from 1. */
  readonly all: readonly { readonly version: number; readonly name: string }[];
  /** Says who is connected to which database. It needs no rights. */
  login(): Promise<Login>;
  /** Returns the last migration that the database has, or 0. */
  version(): Promise<number>;
  /**
   * Applies the missing migrations, whatever the option `migrations` says.
   *
   * @throws SchemaPrivilegeError when the role may not do that.
   */
  migrate(): Promise<void>;
}

export interface Login {
  readonly role: string;
  readonly database: string;
  /** Some of the schemas that hold Ratchet's tables, as a hint for someone who has named the wrong one. */
  readonly schemas: readonly string[];
}
