/** An optional member needs a guard wherever it is called. So a member may be optional only if a built-in store lacks it. */
import { expect, it } from '@jest/globals';
import { memoryStore } from 'nestjs-ratchet/memory';
import ts from 'typescript';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { PARTS, storeDeclarations } from './called-methods.js';

/** The optional members that the memory store has. It lacks all others, so the other stores need not be asked. */
const OPTIONAL_FOR_OTHERS = {
  'LockStore.fencedLeases': "an app's own lockStore may lack it",
};

const declarations = storeDeclarations();

function isOptional(member: ts.TypeElement | ts.ClassElement): boolean {
  const { questionToken, type } = member as ts.PropertySignature;
  const mayBeUndefined =
    type &&
    ts.isUnionTypeNode(type) &&
    type.types.some(({ kind }) => kind === ts.SyntaxKind.UndefinedKeyword);
  return Boolean(
    questionToken ?? ((ts.isPropertySignature(member) || ts.isPropertyDeclaration(member)) && mayBeUndefined),
  );
}

/** Lists `Type.member` for each optional member that `part` or one of its parts has. */
function presentOptionals(part: object, type: string): string[] {
  const { members } = declarations.find(({ name }) => name?.text === type)!;
  return [...members].flatMap((member) => {
    const key = (member.name as ts.Identifier).text;
    const value: unknown = Reflect.get(part, key);
    if (value === undefined) return [];
    const name = `${type}.${key}`;
    const inner = typeof value === 'object' && PARTS[name] ? presentOptionals(value!, PARTS[name]) : [];
    return isOptional(member) ? [name, ...inner] : inner;
  });
}

it('a member of a store is optional only if a built-in store lacks it', async () => {
  const connection = await memoryStore().connect(standaloneContext());
  expect(presentOptionals(connection, 'StoreConnection').sort()).toEqual(Object.keys(OPTIONAL_FOR_OTHERS));
});
