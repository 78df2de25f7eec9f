/**
 * Compares two outputs of public-api.mjs, and lists what the older one promised and the newer one does not keep. check-compatibility.mjs
 * calls this. It compares syntax, so it also lists a change that breaks nobody, such as a wider parameter: a person must accept those.
 *
 * These additions pass: exports, overloads, optional members, optional parameters, type parameters with a default, members of a class that
 * are not abstract, base types, members of a union other than `undefined` and `null`, and entries of a constant list of strings.
 */
import ts from 'typescript';

const { SyntaxKind } = ts;
/** Users read these types and do not implement them, so a new member may be required. */
const READ_ONLY_TYPES = ['RatchetEventMap', 'EngineEventMap'];

const oneLine = (text) => text.replaceAll(/\s+/g, ' ').trim();
const hasModifier = (node, kind) => node.modifiers?.some((modifier) => modifier.kind === kind) === true;

/**
 * @param accepted - changes that are made on purpose. Each replaces the text `was` with `now` in the released `declaration`, so that
 *   everything else in that declaration, and the new text, are still checked.
 * @param acceptedLater - the accepted changes of later releases. Each applies only if this release has its text.
 * @returns a sentence for each problem.
 */
export function findBreakingChanges(releasedText, currentText, accepted = [], acceptedLater = []) {
  const [released, current] = [releasedText, currentText].map(readApi);
  const problems = accepted.flatMap((change) => applyAccepted(released, change));
  for (const change of acceptedLater) applyAccepted(released, change);
  for (const line of released.exports)
    if (!current.exports.has(line)) problems.push(`"${line.replace(' exports ', '" no longer exports ')}.`);
  // A type without an export may be renamed or removed. The signatures that used it are listed then.
  for (const [name, texts] of released.declarations) {
    const candidates = (current.declarations.get(name) ?? []).flatMap((text) => parse(name, text));
    if (candidates.length === 0) continue;
    for (const old of texts.flatMap((text) => parse(name, text)))
      if (!candidates.some((now) => keeps(old, now))) problems.push(...describe(name, old, candidates));
  }
  return problems;
}

/** Two files may declare the same name, so each name has a list of texts. */
function readApi(text) {
  const [exports, ...sections] = text.split(/^# /m);
  const declarations = new Map();
  for (const section of sections) {
    const [name, ...lines] = section.split('\n');
    declarations.set(name, [...(declarations.get(name) ?? []), oneLine(lines.join('\n'))]);
  }
  return { exports: new Set(exports.split('\n').filter(Boolean)), declarations };
}

function applyAccepted({ declarations }, { declaration, was, now, reason }) {
  const texts = declarations.get(declaration) ?? [];
  if (!reason?.trim()) return [`The accepted change of ${declaration} must have a reason.`];
  if (!was?.trim() || !texts.some((text) => text.includes(oneLine(was))))
    return [`An accepted change names a text that the released ${declaration} does not have: ${was}`];
  declarations.set(
    declaration,
    texts.map((text) => text.replaceAll(oneLine(was), () => oneLine(now))),
  );
  return [];
}

function parse(name, text) {
  // public-api.mjs prints a constant without its keyword.
  const source = text.startsWith(name) ? `const ${text}` : text;
  return [...ts.createSourceFile('api.d.ts', source, ts.ScriptTarget.Latest, true).statements];
}

/** Whether code that was written for the node `old` also fits the node `now`. */
function keeps(old, now) {
  if (!old || !now) return old === now;
  if (old.kind !== now.kind) return false;
  if (old.members && !ts.isMappedTypeNode(old))
    return keepsHeader(old, now) && lostMembers(old, now).length + demandingMembers(old, now).length === 0;
  if (ts.isUnionTypeNode(old)) {
    const added = now.types.filter((type) => !old.types.some((was) => keeps(was, type)));
    return (
      keepsEach(old.types, now.types) && !added.some((type) => /^(undefined|null)$/.test(type.getText()))
    );
  }
  if (isConstantList(old)) return keepsEach(old.elements, now.elements);
  if (ts.isParameter(old))
    return (
      keeps(old.type, now.type) &&
      Boolean(old.dotDotDotToken) === Boolean(now.dotDotDotToken) &&
      (!old.questionToken || Boolean(now.questionToken))
    );
  if (old.getChildCount() === 0) return old.getText() === now.getText();
  const [oldParts, nowParts] = [old, now].map(partsOf);
  return (
    // `keyof` and `readonly` are no child nodes.
    old.operator === now.operator &&
    keepsParameters(old.typeParameters, now.typeParameters) &&
    keepsParameters(old.parameters, now.parameters) &&
    oldParts.length === nowParts.length &&
    oldParts.every((part, index) => keeps(part, nowParts[index]))
  );
}

/** A list such as the codes of findings, from which a union is derived. */
function isConstantList(node) {
  return (
    ts.isTupleTypeNode(node) &&
    node.elements.every(ts.isLiteralTypeNode) &&
    ts.isVariableDeclaration(node.parent.parent)
  );
}

/** The children of a node, without its parameters. */
function partsOf(node) {
  const parts = [];
  ts.forEachChild(node, (child) => {
    if (!node.parameters?.includes(child) && !node.typeParameters?.includes(child)) parts.push(child);
  });
  return parts;
}

function keepsEach(old, now) {
  return old.every((was) => now.some((node) => keeps(was, node)));
}

function keepsParameters(old = [], now = []) {
  const isOptional = (parameter) => parameter.questionToken ?? parameter.dotDotDotToken ?? parameter.default;
  return old.every((was, index) => keeps(was, now[index])) && now.slice(old.length).every(isOptional);
}

function keepsHeader(old, now) {
  const basesOf = (node) => node.heritageClauses?.flatMap(({ types }) => types) ?? [];
  return (
    keepsParameters(old.typeParameters, now.typeParameters) &&
    keepsEach(basesOf(old), basesOf(now)) &&
    (hasModifier(old, SyntaxKind.AbstractKeyword) || !hasModifier(now, SyntaxKind.AbstractKeyword))
  );
}

function nameOf(member) {
  return member.name?.getText() ?? (ts.isConstructorDeclaration(member) ? 'constructor' : '(signature)');
}

function publicMembersOf(node) {
  return node.members.filter(
    (member) => !hasModifier(member, SyntaxKind.PrivateKeyword) && !nameOf(member).startsWith('#'),
  );
}

function lostMembers(old, now) {
  return publicMembersOf(old).filter((was) => !now.members.some((member) => keeps(was, member)));
}

/** The new members that a user's own subclass, object or mock would have to add. */
function demandingMembers(old, now) {
  if (READ_ONLY_TYPES.includes(now.name?.text) || ts.findAncestor(now, ts.isVariableDeclaration)) return [];
  const known = new Set(old.members.map(nameOf));
  return now.members.filter(
    (member) =>
      !known.has(nameOf(member)) &&
      (ts.isClassDeclaration(now) ? hasModifier(member, SyntaxKind.AbstractKeyword) : !member.questionToken),
  );
}

function describe(name, old, candidates) {
  const change = (what, was, nodes) =>
    nodes.length === 0
      ? `${what} is gone.\n  was: ${was.getText()}`
      : `${what} has changed.\n  was: ${was.getText()}${nodes.map((node) => `\n  now: ${node.getText()}`).join('')}`;
  const now = candidates.find(({ kind }) => kind === old.kind);
  if (!old.members || !now || !keepsHeader(old, now)) return [change(name, old, candidates)];
  return [
    ...lostMembers(old, now).map((was) =>
      change(
        `${name}.${nameOf(was)}`,
        was,
        now.members.filter((member) => nameOf(member) === nameOf(was)),
      ),
    ),
    ...demandingMembers(old, now).map(
      (member) =>
        `${name}.${nameOf(member)} is new and required. Make it optional, or give it a default body.`,
    ),
  ];
}
