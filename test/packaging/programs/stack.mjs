/** Prints the stack trace of an error from a method of `OptionSection`. esbuild renames that class, because it refers to itself. */
import { postgresStore } from 'nestjs-ratchet/postgres';

await postgresStore({ unknown: true })
  .connect({})
  .catch(({ stack }) => console.log(stack));
