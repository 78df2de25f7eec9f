import { randomUUID } from 'node:crypto';
import { mkdir, open, readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { Injectable, type OnModuleInit } from '@nestjs/common';
import { SampleOptions } from '../sample-options.js';

/** Manages the folder that the invoices are written to. */
@Injectable()
export class InvoiceFiles implements OnModuleInit {
  constructor(private readonly options: SampleOptions) {}

  /** Creates the folder, and deletes any half-written files that a killed run left behind. */
  async onModuleInit(): Promise<void> {
    await mkdir(this.options.outputDir, { recursive: true });
    const drafts = (await readdir(this.options.outputDir)).filter((name) => name.startsWith('.INV-'));
    await Promise.all(drafts.map((name) => rm(join(this.options.outputDir, name), { force: true })));
  }

  /**
   * Writes a file atomically, so that a reader never sees a partial file, even if the process is killed. Returns the
   * file's name.
   */
  async write(name: string, content: string): Promise<string> {
    const draft = join(this.options.outputDir, `.${name}.${randomUUID()}`);
    try {
      const file = await open(draft, 'wx');
      try {
        await file.writeFile(content);
        await file.sync();
      } finally {
        await file.close();
      }
      await rename(draft, join(this.options.outputDir, name));
    } catch (error) {
      await rm(draft, { force: true });
      throw error;
    }
    return name;
  }

  /** Returns the file names of the existing invoices. */
  async list(): Promise<string[]> {
    return (await readdir(this.options.outputDir)).filter((name) => name.startsWith('INV-'));
  }
}
