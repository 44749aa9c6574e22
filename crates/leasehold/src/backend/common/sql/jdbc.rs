//! What the JDBC URLs of the SQL stores share.

/// Options that only tune MySQL's or MariaDB's driver.
pub(crate) const MYSQL_TUNING: &str = "allowLoadLocalInfile allowLocalInfile allowMultiQueries \
    allowUrlInLocalInfile alwaysSendSetIsolation autoDeserialize autoReconnect \
    autoReconnectForPools cacheCallableStmts cachePrepStmts cacheResultSetMetadata \
    cacheServerConfiguration characterEncoding characterSetResults connectionAttributes \
    connectionCollation connectionTimeZone connectTimeout createDatabaseIfNotExist databaseTerm \
    defaultFetchSize disablePipeline dumpQueriesOnException elideSetAutoCommits failOverReadOnly \
    forceConnectionTimeZoneToSession jdbcCompliantTruncation logger logSlowQueries \
    maintainTimeStats maxAllowedPacket maxIdleTime maxPoolSize maxQuerySizeToLog maxReconnects \
    minPoolSize noAccessToProcedureBodies nullCatalogMeansCurrent nullDatabaseMeansCurrent \
    permitMysqlScheme poolName prepStmtCacheSize prepStmtCacheSqlLimit preserveInstants profileSQL \
    rewriteBatchedStatements sendFractionalSeconds serverTimezone sessionVariables \
    slowQueryThresholdMillis socketTimeout tcpKeepAlive tcpNoDelay tinyInt1isBit \
    transactionIsolation transformedBitIsBoolean useAffectedRows useBulkStmts \
    useBulkStmtsForInserts useCompression useCursorFetch useInformationSchema \
    useJDBCCompliantTimezoneShift useLegacyDatetimeCode useLocalSessionState \
    useLocalTransactionState useMysqlMetadata useOldAliasMetadataBehavior useServerPrepStmts \
    useTimezone useUnicode yearIsDateType zeroDateTimeBehavior";
