/**
 * `classSchema`: a class of class-validator as a Standard Schema. It uses the public entry only, so it checks its options
 * itself.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { ClassTransformOptions } from 'class-transformer';
import type { ValidationError, ValidatorOptions } from 'class-validator';
import { InvalidClassSchemaError } from '../index.js';
import { loadPeers, type Peers } from './peers.js';

/** What {@link classSchema} returns: takes the plain shape of a class, gives an instance. */
export type ClassSchema<Input, Dto> = StandardSchemaV1<Input, Dto>;

/**
 * A class with class-validator's decorators as the schema of a payload. `enqueue` takes the plain shape of the class and
 * stores it as it was given; the handler receives an instance, methods and all. Validators may be asynchronous.
 *
 * A `Date` needs `@Type(() => Date)`, an object of another class `@Type(() => Other)` and `@ValidateNested()`. What no
 * decorator names passes unchecked, unless `whitelist` says otherwise.
 *
 * @typeParam Dto - the class.
 * @typeParam Input - what `enqueue` takes, where it differs from the plain shape: a `@Transform` that makes a number of a
 *   text, a property with a default, a getter.
 * @param dto - a class with at least one validation decorator, whose constructor needs no arguments.
 * @param options - class-validator's own.
 * @throws ClassSchemaPackageMissingError when `class-validator` or `class-transformer` is not installed.
 * @throws InvalidClassSchemaError when this is no such class, or an option is none.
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
  const { transformOptions, ...validatorOptions } = settings;

  async function validate(value: unknown): Promise<StandardSchemaV1.Result<Dto>> {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) {
      return { issues: [{ message: `must be an object, the plain shape of ${dto.name}`, path: [] }] };
    }
    const instance = peers.transformer.plainToInstance(dto, value, transformOptions);
    const errors = await peers.validator.validate(instance, {
      forbidUnknownValues: true,
      ...validatorOptions,
      // The path needs to know what is an array.
      validationError: { target: false, value: true },
    });
    return errors.length === 0 ? { value: instance } : { issues: issuesOf(errors, instance) };
  }

  return Object.freeze({
    '~standard': Object.freeze({ version: 1 as const, vendor: 'nestjs-ratchet/class-validator', validate }),
  });
}

/** Of a class without a decorator class-validator knows nothing: it would refuse every payload. */
function requireDecorated(dto: unknown, { validator }: Peers): void {
  const isClass = typeof dto === 'function' && typeof dto.prototype === 'object' && dto.prototype !== null;
  if (!isClass) throw new InvalidClassSchemaError('class', dto, 'a class');
  const marks = validator.getMetadataStorage().getTargetValidationMetadatas(dto, '', true, false);
  if (marks.length > 0) return;
  throw new InvalidClassSchemaError(
    'class',
    dto,
    'a class with a decorator of class-validator on at least one property (of the copy of the package that this process loads)',
  );
}

/** What class-validator takes, with its own defaults, and `transformOptions` for class-transformer. */
export interface ClassSchemaOptions extends Omit<ValidatorOptions, 'validationError'> {
  /**
   * Leaves out properties that have no decorator.
   * @defaultValue `false`
   */
  whitelist?: boolean;
  /**
   * With `whitelist`: refuses such properties, in place of leaving them out.
   * @defaultValue `false`
   */
  forbidNonWhitelisted?: boolean;
  /**
   * Refuses objects of which class-validator knows nothing, such as an item without `@Type`.
   * @defaultValue `true`
   */
  forbidUnknownValues?: boolean;
  /** Of `plainToInstance`. @defaultValue none */
  transformOptions?: ClassTransformOptions;
}

const KEYS: Readonly<Record<keyof ClassSchemaOptions, 'boolean' | 'array' | 'object'>> = {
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

/** @throws InvalidClassSchemaError for what is no option: a misspelt `whitelist` would let everything pass. */
function readClassSchemaOptions(given: unknown): ClassSchemaOptions {
  if (typeof given !== 'object' || given === null || Array.isArray(given)) {
    throw new InvalidClassSchemaError('options', given, `an object with ${Object.keys(KEYS).join(', ')}`);
  }
  const options = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  for (const [key, value] of Object.entries(options)) {
    const kind = Object.hasOwn(KEYS, key) ? KEYS[key as keyof ClassSchemaOptions] : undefined;
    if (kind === undefined)
      throw new InvalidClassSchemaError(key, value, `only ${Object.keys(KEYS).join(', ')}`);
    if (!isOf(kind, value)) throw new InvalidClassSchemaError(key, value, WORDS[kind]);
  }
  if (options['forbidNonWhitelisted'] === true && options['whitelist'] !== true) {
    throw new InvalidClassSchemaError('forbidNonWhitelisted', true, 'only together with whitelist: true');
  }
  return options;
}

const WORDS = { boolean: 'true or false', array: 'an array of texts', object: "class-transformer's options" };

function isOf(kind: keyof typeof WORDS, value: unknown): boolean {
  if (kind === 'boolean') return typeof value === 'boolean';
  if (kind === 'array') return Array.isArray(value) && value.every((one) => typeof one === 'string');
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

type AnyFunction = (...parameters: never) => unknown;

/**
 * The JSON shape of a class: its properties without its methods, and so for what they hold. A `Date` may be given as one, or
 * as its text.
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
 * class-validator's tree of errors as a list, with the path of each: `['items', 2, 'price']`.
 *
 * @param owner - what holds the properties that the errors are of: an index of an array is a number.
 */
function issuesOf(
  errors: readonly ValidationError[],
  owner: unknown,
  path: readonly PropertyKey[] = [],
): StandardSchemaV1.Issue[] {
  return errors.flatMap((error) => {
    const property = error.property as string | undefined;
    // An object that it knows nothing of is told without a property.
    const here =
      property === undefined ? path : [...path, Array.isArray(owner) ? Number(property) : property];
    const messages = Object.values(error.constraints ?? {});
    const own = messages.map((message) => ({ message, path: here }));
    const nested = issuesOf(error.children ?? [], error.value, here);
    return own.length + nested.length > 0 ? [...own, ...nested] : [{ message: 'is invalid', path: here }];
  });
}
