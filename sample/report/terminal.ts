import { Injectable } from '@nestjs/common';

/**
 * Prints lines, with a status line below them that is updated in place. In a pipe or a log, the status is printed as
 * ordinary lines.
 */
@Injectable()
export class Terminal {
  #status = '';

  line(text = ''): void {
    this.#erase();
    process.stdout.write(`${text}\n`);
    if (process.stdout.isTTY) process.stdout.write(this.#status);
  }

  /** Replaces the status line. An empty string removes it. */
  status(text: string): void {
    if (text === this.#status) return;
    this.#erase();
    this.#status = text;
    if (text !== '') process.stdout.write(process.stdout.isTTY ? text : `${text}\n`);
  }

  #erase(): void {
    if (process.stdout.isTTY && this.#status !== '') process.stdout.write('\r\u001b[2K');
  }
}
