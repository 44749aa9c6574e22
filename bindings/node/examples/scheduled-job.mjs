// Every replica schedules the report, and one of them sends it.

import { Cron } from 'croner'
import { connect } from 'leasehold'

const report = connect(process.env.LEASEHOLD_URL).oncePer('report', '1h', { record: true })

new Cron(process.env.SCHEDULE ?? '0 * * * *', { catch: console.error, protect: true }, async () => {
  const sent = await report.run(async (guard) => `sent with token ${guard.fencingToken}`)
  console.log(sent ?? 'skipped')
})

// An exit releases the locks; being killed by a signal does not.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))
