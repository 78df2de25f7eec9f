/**
 * Keeps the newest lines of a job's log, within a limit of lines and bytes. The worker's log keeper and the memory
 * store use it. The `gap` of a line counts the lines that were dropped just before it.
 */
export class LogTail<Line extends { readonly message: string; readonly gap: number }> {
  readonly #lines: Line[] = [];
  #bytes = 0;

  get lines(): readonly Line[] {
    return this.#lines;
  }

  /** The total size of the kept messages, in bytes. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Adds a line, and drops the oldest lines until the limits are met. The new line is always kept, even if it alone is
   * too large.
   */
  add(line: Line, maxLines: number, maxBytes: number): void {
    const lines = this.#lines;
    lines.push(line);
    this.#bytes += Buffer.byteLength(line.message);
    while (lines.length > maxLines || this.#bytes > maxBytes) {
      const [oldest, next] = lines;
      if (!oldest || !next) return;
      lines.shift();
      lines[0] = { ...next, gap: oldest.gap + 1 + next.gap };
      this.#bytes -= Buffer.byteLength(oldest.message);
    }
  }
}
