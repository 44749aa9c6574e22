import { Injectable } from '@nestjs/common'
import { InjectRepository } from '@nestjs/typeorm'
import type { Guard } from 'leasehold'
import { claim } from 'leasehold/fence'
import type { Repository } from 'typeorm'
import { Transactional } from 'typeorm-transactional'
import { locks } from './accounts.js'
import { Account } from './with-typeorm.js'

@Injectable()
export class Deposits {
  constructor(@InjectRepository(Account) private accounts: Repository<{ id: number; balance: number }>) {}

  deposit(id: number) {
    // Outside the transaction, so that the release follows the commit.
    return locks.lock(`accounts/${id}`).run((guard) => this.add(id, guard))
  }

  @Transactional()
  private async add(id: number, guard: Guard) {
    await claim(this.accounts.manager, guard)
    const { balance } = await this.accounts.findOneByOrFail({ id })
    await this.accounts.update({ id }, { balance: balance + 1 })
  }
}
