/** Decodes the files that users write, in the encodings of editors and of Windows PowerShell. */

/** Returns the kind of UTF-16 that a file's byte order mark names, or `undefined` if the file has no such mark. */
export function utf16KindOf(bytes: Buffer): string | undefined {
  return { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)];
}

/** Decodes UTF-8, or UTF-16 with a byte order mark. The result has no such mark. */
export function decodeFile(bytes: Buffer, options?: { readonly fatal: boolean }): string {
  return new TextDecoder(utf16KindOf(bytes) ?? 'utf-8', options).decode(bytes);
}
