/** Stands in for a mail provider that can have an outage. */
import { Injectable } from '@nestjs/common';

@Injectable()
export class Mailer {
  isDown = false;
  readonly sent: string[] = [];

  send(to: string, subject: string): void {
    if (this.isDown) throw new Error('The mail provider is down.');
    this.sent.push(`${to}: ${subject}`);
  }
}
