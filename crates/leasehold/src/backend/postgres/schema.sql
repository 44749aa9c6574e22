-- Numbers each write: no two values of a name ever have the same version, and fencing tokens are
-- taken from the numbers in between. It begins with the time in microseconds, as on other stores.
CREATE SEQUENCE IF NOT EXISTS {schema}.numbers INCREMENT BY 64 START WITH {start};

-- One row for each name that is held or waited for.
CREATE TABLE {schema}.locks (
    name text COLLATE "C" PRIMARY KEY,
    -- The number of the write that made it this.
    version bigint NOT NULL,
    written timestamptz NOT NULL,
    -- Who holds and who waits.
    entry text NOT NULL
) WITH (fillfactor = 50);

-- The same for people, one row for each holder and waiter.
CREATE VIEW {schema}.who AS SELECT
    name,
    split_part(line, ' ', 1) AS state,
    split_part(split_part(line, ' ', 2), ';', 3) AS process,
    split_part(split_part(line, ' ', 2), ';', 4) AS label,
    split_part(line, ' ', 3) AS mode,
    written + split_part(line, ' ', 5)::bigint * interval '1 microsecond' AS until
FROM {schema}.locks,
    unnest(string_to_array(rtrim(entry, E'\n'), E'\n')) WITH ORDINALITY AS it (line, at)
WHERE at > 1;
