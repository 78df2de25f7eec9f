/**
 * Lets you use classes with class-validator decorators as payload schemas. Requires the optional peer dependencies
 * `class-validator` and `class-transformer`.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/class-validator
 */
export { type ClassSchema, classSchema } from './class-schema.js';
export { type ClassSchemaOptions } from './class-schema.js';
export { type PlainOf } from './class-schema.js';
