/**
 * Implements `classSchema`, which turns a class with class-validator decorators into a Standard Schema. Apps pass the
 * result to `defineJob`. This folder may import only the public entry of the package, so this file validates its
 * options without the shared helpers.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { ClassTransformOptions } from 'class-transformer';
import type { ValidationError, ValidatorOptions } from 'class-validator';
import { ratchetError } from '../errors/catalogue.js';
import { loadPeers, type Peers, transformerOf } from './peers.js';

/**
 * The schema that {@link classSchema} returns. The schema accepts a plain object, and produces an instance of the
 * class.
 */
export type ClassSchema<Input, Dto> = StandardSchemaV1<Input, Dto>;

/**
 * Turns a class with class-validator decorators into a payload schema. `enqueue` accepts a plain object with the
 * properties of the class, and stores that object unchanged. The handler receives an instance of the class, including
 * its methods. Validators may be asynchronous.
 *
 * A `Date` property needs `@Type(() => Date)`. A property that holds an instance of another class needs
 * `@Type(() => Other)` and `@ValidateNested()`. Properties without a decorator are passed on unchecked, unless you set
 * `whitelist`.
 *
 * `enqueue` also accepts an instance of the class, and stores dates as ISO strings. The options do not change the stored
 * payload. An explicit `undefined` overwrites a default value in the class, unless you set
 * `transformOptions.exposeDefaultValues`.
 *
 * @typeParam Dto - The class.
 * @typeParam Input - The type that `enqueue` accepts. Set this type if the input differs from the properties of the
 * class, for example because of a default value, a getter, or a `@Transform` that converts a string to a number.
 * @param dto - A class with at least one validation decorator. The constructor must work without arguments.
 * @param options - Options for class-validator.
 * @throws `CLASS_SCHEMA_PACKAGE_MISSING` if `class-validator` or `class-transformer` is not installed.
 * @throws `INVALID_CLASS_SCHEMA` if `dto` is not a class with validation decorators, or if an option is invalid.
 *
 * @example
 * class CreateUser {
 *   \@IsEmail() email!: string;
 *   \@Type(() => Date) \@IsDate() bornOn!: Date;
 * }
 * export const CreateUserJob = defineJob('user.create', { schema: classSchema(CreateUser, { whitelist: true }) });
 */
export function classSchema<Dto extends object, Input = PlainOf<Dto>>(
  dto: new () => Dto,
  options: ClassSchemaOptions = {},
): ClassSchema<NoInfer<Input>, Dto> {
  const settings = readClassSchemaOptions(options);
  const peers = loadPeers();
  requireDecorated(dto, peers);
  const transformer = transformerOf(dto) ?? peers.transformer;
  const { transformOptions, ...validatorOptions } = settings;

  async function validate(value: unknown): Promise<StandardSchemaV1.Result<Dto>> {
    if (!isObject(value)) {
      return { issues: [{ message: `must be an object with the properties of ${dto.name}`, path: [] }] };
    }
    const instance = transformer.plainToInstance(dto, value, transformOptions);
    const errors = await peers.validator.validate(instance, {
      forbidUnknownValues: true,
      ...validatorOptions,
      // `issuesOf` needs the values, to recognize arrays and to put array indexes into the path as numbers.
      validationError: { target: false, value: true },
    });
    return errors.length === 0 ? { value: instance } : { issues: issuesOf(errors, instance) };
  }

  return Object.freeze({
    '~standard': Object.freeze({ version: 1 as const, vendor: 'nestjs-ratchet/class-validator', validate }),
  });
}

/** Throws if the class has no validation decorator. With such a class, class-validator would reject every payload. */
function requireDecorated(dto: unknown, { validator }: Peers): void {
  const isClass = typeof dto === 'function' && typeof dto.prototype === 'object' && dto.prototype !== null;
  if (!isClass) throw ratchetError('INVALID_CLASS_SCHEMA', 'class', dto, 'a class constructor');
  const validations = validator.getMetadataStorage().getTargetValidationMetadatas(dto, '', true, false);
  if (validations.length > 0) return;
  throw ratchetError(
    'INVALID_CLASS_SCHEMA',
    'class',
    dto,
    'a class with a class-validator decorator on at least one property. ' +
      'If the class has such a decorator, check that the app loads only one copy of class-validator.',
  );
}

/** The options of class-validator, with their usual defaults, and `transformOptions` for class-transformer. */
export interface ClassSchemaOptions extends Omit<ValidatorOptions, 'validationError'> {
  /**
   * Removes properties that have no decorator from the instance that the handler receives.
   *
   * @defaultValue `false`
   */
  whitelist?: boolean;
  /**
   * Rejects a payload that has properties without a decorator, instead of removing them. Requires `whitelist: true`.
   *
   * @defaultValue `false`
   */
  forbidNonWhitelisted?: boolean;
  /**
   * Rejects objects for which class-validator has no rules, such as a nested object without `@Type`.
   *
   * @defaultValue `true`
   */
  forbidUnknownValues?: boolean;
  /**
   * Options for the `plainToInstance` function of class-transformer.
   *
   * @defaultValue none
   */
  transformOptions?: ClassTransformOptions;
}

const OPTION_TYPES: Readonly<Record<keyof ClassSchemaOptions, 'boolean' | 'array' | 'object'>> = {
  always: 'boolean',
  dismissDefaultMessages: 'boolean',
  enableDebugMessages: 'boolean',
  forbidNonWhitelisted: 'boolean',
  forbidUnknownValues: 'boolean',
  groups: 'array',
  skipMissingProperties: 'boolean',
  skipNullProperties: 'boolean',
  skipUndefinedProperties: 'boolean',
  stopAtFirstError: 'boolean',
  strictGroups: 'boolean',
  transformOptions: 'object',
  whitelist: 'boolean',
};

/**
 * Validates the options. Unknown keys are rejected, because a misspelled `whitelist` would silently let every property
 * through.
 *
 * @throws `INVALID_CLASS_SCHEMA` if an option is unknown or invalid.
 */
function readClassSchemaOptions(given: unknown): ClassSchemaOptions {
  const known = `The options are ${Object.keys(OPTION_TYPES).join(', ')}.`;
  if (!isObject(given)) throw ratchetError('INVALID_CLASS_SCHEMA', 'options', given, `an object. ${known}`);
  const options = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  for (const [key, value] of Object.entries(options)) {
    const kind = Object.hasOwn(OPTION_TYPES, key) ? OPTION_TYPES[key as keyof ClassSchemaOptions] : undefined;
    if (kind === undefined)
      throw ratchetError('INVALID_CLASS_SCHEMA', key, value, `is not a known option. ${known}`);
    if (!hasType(kind, value))
      throw ratchetError('INVALID_CLASS_SCHEMA', key, value, TYPE_DESCRIPTIONS[kind]);
  }
  if (options['forbidNonWhitelisted'] === true && options['whitelist'] !== true) {
    throw ratchetError(
      'INVALID_CLASS_SCHEMA',
      'forbidNonWhitelisted',
      true,
      'needs whitelist: true. Set both options.',
    );
  }
  return options;
}

const TYPE_DESCRIPTIONS = {
  boolean: 'true or false',
  array: 'an array of strings',
  object: 'an object with class-transformer options',
};

function hasType(kind: keyof typeof TYPE_DESCRIPTIONS, value: unknown): boolean {
  if (kind === 'boolean') return typeof value === 'boolean';
  if (kind === 'array') return Array.isArray(value) && value.every((item) => typeof item === 'string');
  return isObject(value);
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

type AnyFunction = (...parameters: never) => unknown;

/**
 * The JSON form of a class: its properties without its methods, at every depth. A `Date` property accepts either a
 * `Date` or a string.
 */
export type PlainOf<T> = unknown extends T
  ? T
  : T extends string | number | boolean | null | undefined
    ? T
    : T extends bigint
      ? string | number
      : T extends Date
        ? Date | string
        : T extends AnyFunction
          ? never
          : T extends readonly unknown[]
            ? { [Index in keyof T]: PlainOf<T[Index]> }
            : {
                [Key in keyof T as Exclude<T[Key], undefined> extends AnyFunction ? never : Key]: PlainOf<
                  T[Key]
                >;
              };

/**
 * Flattens the tree of class-validator errors into a list of issues. Each issue has a path, such as
 * `['items', 2, 'price']`.
 *
 * @param owner - The object or array whose properties the errors refer to. For an array, the path gets a number.
 */
function issuesOf(
  errors: readonly ValidationError[],
  owner: unknown,
  path: readonly PropertyKey[] = [],
): StandardSchemaV1.Issue[] {
  return errors.flatMap((error) => {
    const property = error.property as string | undefined;
    // If class-validator has no rules for an object, it reports an error that has no property name.
    const here =
      property === undefined ? path : [...path, Array.isArray(owner) ? Number(property) : property];
    const messages = Object.values(error.constraints ?? {});
    const own = messages.map((message) => ({ message, path: here }));
    const nested = issuesOf(error.children ?? [], error.value, here);
    return own.length + nested.length > 0 ? [...own, ...nested] : [{ message: 'is invalid', path: here }];
  });
}
