/** The app's own tables. Controllers and handlers use the same methods, which find the tenant and the transaction through nestjs-cls. */
import { TransactionHost } from '@nestjs-cls/transactional';
import type { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm';
import { Injectable } from '@nestjs/common';
import { ClsService } from 'nestjs-cls';

export interface Account {
  plan: string;
  active: boolean;
  edits: number;
}

/** Each run of the sample starts with no tenants and no jobs. */
export const RESET_TABLES = `
  drop schema if exists saas, saas_jobs cascade;
  create schema saas;
  create table saas.account (tenant text primary key, plan text, active boolean default false, edits int default 0);
  create table saas.note (
    tenant text references saas.account on delete cascade, id text, text text, words tsvector, primary key (tenant, id)
  )`;

@Injectable()
export class TenantData {
  constructor(
    private readonly cls: ClsService,
    private readonly txHost: TransactionHost<TransactionalAdapterTypeOrm>,
  ) {}

  get tenant(): string {
    return this.cls.get<string>('tenantId');
  }

  async createAccount(plan: string): Promise<void> {
    await this.query('insert into saas.account (tenant, plan) values ($1, $2)', plan);
  }

  async account(): Promise<Account | undefined> {
    return (await this.query<Account>('select plan, active, edits from saas.account where tenant = $1'))[0];
  }

  async activate(): Promise<void> {
    await this.query('update saas.account set active = true where tenant = $1');
  }

  async addEdits(count: number): Promise<void> {
    await this.query('update saas.account set edits = edits + $2 where tenant = $1', count);
  }

  async deleteAccount(): Promise<void> {
    await this.query('delete from saas.account where tenant = $1');
  }

  async saveNote(id: string, text: string): Promise<void> {
    await this.query(
      'insert into saas.note values ($1, $2, $3) on conflict (tenant, id) do update set text = $3',
      id,
      text,
    );
  }

  async indexNote(id: string): Promise<void> {
    await this.query('update saas.note set words = to_tsvector(text) where tenant = $1 and id = $2', id);
  }

  notes(): Promise<object[]> {
    return this.query('select id, text from saas.note where tenant = $1 order by id');
  }

  search(words: string): Promise<object[]> {
    return this.query(
      'select id, text from saas.note where tenant = $1 and words @@ plainto_tsquery($2)',
      words,
    );
  }

  /** `$1` is always the tenant. */
  private query<Row>(sql: string, ...values: unknown[]): Promise<Row[]> {
    return this.txHost.tx.query(sql, [this.tenant, ...values]);
  }
}
