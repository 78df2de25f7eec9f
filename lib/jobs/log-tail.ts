/** The newest lines of a job's log. What is dropped is counted in the `gap` of the line that follows it. */
export class LogTail<Line extends { readonly message: string; readonly gap: number }> {
  readonly #lines: Line[] = [];
  #bytes = 0;

  get lines(): readonly Line[] {
    return this.#lines;
  }

  /** Of the messages. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The new line stays, whatever the limits. */
  add(line: Line, mostLines: number, mostBytes: number): void {
    const lines = this.#lines;
    lines.push(line);
    this.#bytes += Buffer.byteLength(line.message);
    while (lines.length > mostLines || this.#bytes > mostBytes) {
      const [oldest, next] = lines;
      if (!oldest || !next) return;
      lines.shift();
      lines[0] = { ...next, gap: oldest.gap + 1 + next.gap };
      this.#bytes -= Buffer.byteLength(oldest.message);
    }
  }
}
