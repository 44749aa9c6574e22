import {
  ConflictException, Controller, Injectable, Module, NotFoundException, Param, ParseIntPipe, Post,
} from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Interval, ScheduleModule } from '@nestjs/schedule'
import { Busy } from 'leasehold'
import { deposit, locks, NoAccount, pool } from './accounts.js'

@Controller('accounts')
class Accounts {
  @Post(':id/deposit')
  async deposit(@Param('id', ParseIntPipe) id: number) {
    try {
      return { balance: await deposit(id) }
    } catch (error) {
      if (error instanceof NoAccount) throw new NotFoundException()
      throw error instanceof Busy ? new ConflictException() : error
    }
  }
}

const period = Number(process.env.REPORT_PERIOD_MS ?? 3_600_000)

@Injectable()
class Reports {
  // An interval counts from each replica's start, so it is unaligned. @Cron needs no such option.
  @Interval(period)
  async send() {
    const report = locks.oncePer('report', period, { unaligned: true, record: true })
    await report.run(async () => {
      const { rows } = await pool.query('SELECT sum(balance) FROM accounts')
      console.log('report sent', rows)
    })
  }
}

@Module({ imports: [ScheduleModule.forRoot()], controllers: [Accounts], providers: [Reports] })
class App {
  // Runs after the last request. Keep the limit below the grace period of your deployments.
  async onApplicationShutdown() {
    const unfinished = await locks.drain('8s')
    if (unfinished.length > 0) console.error('exiting during', unfinished)
    else await pool.end()
  }
}

// Without this option, a proxy that keeps one connection busy would block the shutdown.
NestFactory.create(App, { return503OnClosing: true }).then((app) =>
  app.enableShutdownHooks().listen(process.env.PORT ?? 3000),
)
