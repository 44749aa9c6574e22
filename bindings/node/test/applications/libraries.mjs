// The ORMs and query builders of the recipes. `require` loads from a project that has built them.

/**
 * How each library runs a statement in a transaction, and begins one. `serializable` is what the
 * manual shows as its `transactionOptions`.
 */
export const libraries = (require, dialect) => {
  const unwrap = (result) => result?.rows ?? (dialect === 'mysql' ? result[0] : result)
  const begin = (db, work) => db.transaction(work)
  const serializable = { isolationLevel: 'serializable' }
  return {
    prisma: {
      query: (tx, sql) => tx.$queryRawUnsafe(sql),
      begin: (db, work) => db.$transaction(work),
      serializable: { isolationLevel: 'Serializable' },
    },
    drizzle: {
      query: async (tx, sql) =>
        dialect === 'sqlite' ? tx.all(sql) : unwrap(await tx.execute(sql)),
      begin,
      serializable,
    },
    kysely: {
      query: async (tx, sql) => (await require('kysely').sql.raw(sql).execute(tx)).rows,
      begin: (db, work) => db.transaction().execute(work),
    },
    knex: { query: async (tx, sql) => unwrap(await tx.raw(sql)), begin, serializable },
    postgres: {
      query: (tx, sql) => tx.unsafe(sql),
      begin: (db, work) => db.begin(work),
      serializable: 'isolation level serializable',
    },
    typeorm: { query: (tx, sql) => tx.query(sql), begin, serializable: 'SERIALIZABLE' },
    sequelize: {
      query: async (transaction, sql) =>
        (await transaction.sequelize.query(sql, { transaction }))[0],
      begin,
      serializable: { isolationLevel: 'SERIALIZABLE' },
    },
    'mikro-orm': {
      query: (tx, sql) => tx.execute(sql),
      begin: (db, work) => db.transactional(work),
      serializable,
    },
  }
}

/**
 * A client of each library, by a name that starts with the library's. `rows` runs SQL, and `other`
 * is a pool of the plain driver.
 */
export async function open(t, require, dialect, url) {
  const { adapter, typeorm, mikroOrm, end, ...all } = await databases[dialect](require, url)
  const prisma = new (require('./generated/client.js').PrismaClient)({ adapter })
  const entities = (name) => [require(`./with-${name}.js`).Account]
  const source = new (require('typeorm').DataSource)({ ...typeorm, entities: entities('typeorm') })
  await source.initialize()
  const { MikroORM } = require(`@mikro-orm/${mikroOrm}`)
  const address = dialect === 'sqlite' ? { dbName: url } : { clientUrl: url }
  const orm = await MikroORM.init({ ...address, entities: entities('mikro-orm') })
  if (all.sequelize) require('./with-sequelize.js').defineModels(all.sequelize)
  t.after(async () => {
    await Promise.all([end(), prisma.$disconnect(), source.destroy(), orm.close()])
    await Promise.all([all.knex.destroy(), all.sequelize?.close()])
  })
  const extended = prisma.$extends({})
  return { prisma, 'prisma extended': extended, ...all, typeorm: source, 'mikro-orm': orm.em }
}

const databases = {
  async postgres(require, url) {
    const pool = new (require('pg').Pool)({ connectionString: url })
    pool.on('error', () => {}).on('connect', (db) => db.on('error', () => {}))
    const [plain, wrapped] = [1, 2].map(() => require('postgres').default(url, { onnotice() {} }))
    const { Kysely, PostgresDialect, CamelCasePlugin } = require('kysely')
    return {
      knex: require('knex')({ client: 'pg', connection: url }),
      rows: async (sql) => (await pool.query(sql)).rows,
      other: pool,
      end: () => Promise.all([pool, plain, wrapped].map((it) => it.end())),
      adapter: new (require('@prisma/adapter-pg').PrismaPg)({ connectionString: url }),
      drizzle: require('drizzle-orm/node-postgres').drizzle(pool),
      'drizzle on postgres.js': require('drizzle-orm/postgres-js').drizzle(wrapped),
      kysely: new Kysely({
        dialect: new PostgresDialect({ pool }),
        plugins: [new CamelCasePlugin()],
      }),
      postgres: plain,
      sequelize: new (require('sequelize').Sequelize)(url, { logging: false }),
      typeorm: { type: 'postgres', url },
      mikroOrm: 'postgresql',
    }
  },
  async mysql(require, url) {
    const admin = await require('mysql2/promise').createConnection(url)
    const pool = require('mysql2/promise').createPool(url)
    const { Kysely, MysqlDialect } = require('kysely')
    return {
      knex: require('knex')({ client: 'mysql2', connection: url }),
      rows: async (sql) => (await admin.query(sql))[0],
      other: pool,
      end: () => Promise.all([admin.end(), pool.end()]),
      adapter: new (require('@prisma/adapter-mariadb').PrismaMariaDb)(url),
      drizzle: require('drizzle-orm/mysql2').drizzle(pool),
      kysely: new Kysely({ dialect: new MysqlDialect({ pool: pool.pool }) }),
      sequelize: new (require('sequelize').Sequelize)(url, { logging: false }),
      typeorm: { type: 'mysql', url },
      mikroOrm: 'mysql',
    }
  },
  // Sequelize's driver for SQLite needs an install script.
  async sqlite(require, url) {
    const client = require('@libsql/client').createClient({ url })
    const { Kysely, SqliteDialect } = require('kysely')
    // libsql has the API of better-sqlite3, and needs no install script.
    const Libsql = require('libsql')
    class Client extends require('knex/lib/dialects/better-sqlite3') {
      _driver() {
        return Libsql
      }
    }
    const filename = url.slice('file:'.length)
    return {
      knex: require('knex')({ client: Client, connection: { filename }, useNullAsDefault: true }),
      rows: async (sql) => (await client.execute(sql)).rows,
      end: () => client.close(),
      adapter: new (require('@prisma/adapter-libsql').PrismaLibSql)({ url }),
      drizzle: require('drizzle-orm/libsql').drizzle(client),
      kysely: new Kysely({ dialect: new SqliteDialect({ database: new Libsql(url) }) }),
      typeorm: { type: 'better-sqlite3', database: filename, driver: Libsql },
      mikroOrm: 'libsql',
    }
  },
}
