-- Format 1. Times are milliseconds since 1970 by the clock of the database. Keys are bytea, so that they sort by their bytes in every locale.

CREATE TABLE shoal.format (version bigint NOT NULL);
INSERT INTO shoal.format VALUES (1);

CREATE FUNCTION shoal.now_us() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint';
CREATE FUNCTION shoal.now_ms() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT shoal.now_us() / 1000';

-- One row for each bucket and topic. Every change of its data holds the lock of this row.
CREATE TABLE shoal.parts (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- The cluster that declared it, and its id there.
    origin bytea NOT NULL,
    part bigint NOT NULL,
    -- The only cluster that may use it. Empty if a server has found the row missing.
    owner bytea NOT NULL,
    -- For people.
    name text NOT NULL,
    -- Its rows in the other tables have this space. Emptying it begins the next generation.
    generation bigint NOT NULL DEFAULT 0,
    space bigint GENERATED ALWAYS AS ((id << 32) + generation) STORED,
    -- The last version of a key or id of a message, and the one up to which deletions are forgotten.
    revision bigint NOT NULL DEFAULT shoal.now_us(),
    compacted bigint NOT NULL DEFAULT shoal.now_us(),
    items bigint NOT NULL DEFAULT 0,
    bytes bigint NOT NULL DEFAULT 0,
    -- Limits, consumers and counters of a topic, as JSON.
    topic text,
    UNIQUE (origin, part)
) WITH (fillfactor = 20);

CREATE TABLE shoal.entries (
    space bigint NOT NULL,
    key bytea NOT NULL,
    version bigint NOT NULL,
    expires_at bigint,
    value bytea NOT NULL,
    PRIMARY KEY (space, key)
);
CREATE INDEX ON shoal.entries (space, version);
CREATE INDEX ON shoal.entries (space, expires_at) WHERE expires_at IS NOT NULL;

CREATE TABLE shoal.tombstones (space bigint NOT NULL, version bigint NOT NULL, key bytea NOT NULL, PRIMARY KEY (space, version));

CREATE TABLE shoal.messages (
    space bigint NOT NULL,
    id bigint NOT NULL,
    at bigint NOT NULL,
    -- 0 without a delay.
    due bigint NOT NULL,
    bytes bigint NOT NULL,
    content bytea NOT NULL,
    PRIMARY KEY (space, id)
);

-- The messages that a consumer has not handled.
CREATE TABLE shoal.pending (
    space bigint NOT NULL,
    id bigint NOT NULL,
    consumer text COLLATE "C" NOT NULL,
    due bigint NOT NULL,
    attempts bigint NOT NULL,
    PRIMARY KEY (space, id, consumer)
) WITH (autovacuum_vacuum_scale_factor = 0.01);
CREATE INDEX ON shoal.pending (space, consumer, due, id);

-- The idempotency keys of recent messages. `part` is the id of a row of `parts`, here and below.
CREATE TABLE shoal.recent_keys (part bigint NOT NULL, key bytea NOT NULL, id bigint NOT NULL, until bigint NOT NULL, PRIMARY KEY (part, key));
CREATE INDEX ON shoal.recent_keys (until);

-- The last batch of each client, so that it is applied once.
CREATE TABLE shoal.sessions (
    part bigint NOT NULL,
    session bytea NOT NULL,
    sequence bigint NOT NULL,
    minute bigint NOT NULL,
    outcomes bytea NOT NULL,
    PRIMARY KEY (part, session)
) WITH (fillfactor = 50);
CREATE INDEX ON shoal.sessions (minute);

-- Spaces whose rows are still to be removed.
CREATE TABLE shoal.garbage (space bigint PRIMARY KEY);
