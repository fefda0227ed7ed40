--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: shoal; Type: SCHEMA; Schema: -; Owner: shoal
--

CREATE SCHEMA shoal;


ALTER SCHEMA shoal OWNER TO shoal;

--
-- Name: now_ms(); Type: FUNCTION; Schema: shoal; Owner: shoal
--

CREATE FUNCTION shoal.now_ms() RETURNS bigint
    LANGUAGE sql STABLE
    AS $$SELECT shoal.now_us() / 1000$$;


ALTER FUNCTION shoal.now_ms() OWNER TO shoal;

--
-- Name: now_us(); Type: FUNCTION; Schema: shoal; Owner: shoal
--

CREATE FUNCTION shoal.now_us() RETURNS bigint
    LANGUAGE sql STABLE
    AS $$SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint$$;


ALTER FUNCTION shoal.now_us() OWNER TO shoal;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: entries; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.entries (
    space bigint NOT NULL,
    key bytea NOT NULL,
    version bigint NOT NULL,
    expires_at bigint,
    value bytea NOT NULL
);


ALTER TABLE shoal.entries OWNER TO shoal;

--
-- Name: format; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.format (
    version bigint NOT NULL
);


ALTER TABLE shoal.format OWNER TO shoal;

--
-- Name: garbage; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.garbage (
    space bigint NOT NULL
);


ALTER TABLE shoal.garbage OWNER TO shoal;

--
-- Name: messages; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.messages (
    space bigint NOT NULL,
    id bigint NOT NULL,
    at bigint NOT NULL,
    due bigint NOT NULL,
    bytes bigint NOT NULL,
    content bytea NOT NULL
);


ALTER TABLE shoal.messages OWNER TO shoal;

--
-- Name: parts; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.parts (
    id bigint NOT NULL,
    origin bytea NOT NULL,
    part bigint NOT NULL,
    owner bytea NOT NULL,
    name text NOT NULL,
    generation bigint DEFAULT 0 NOT NULL,
    space bigint GENERATED ALWAYS AS (((id << 32) + generation)) STORED,
    revision bigint DEFAULT shoal.now_us() NOT NULL,
    compacted bigint DEFAULT shoal.now_us() NOT NULL,
    items bigint DEFAULT 0 NOT NULL,
    bytes bigint DEFAULT 0 NOT NULL,
    topic text
)
WITH (fillfactor='20');


ALTER TABLE shoal.parts OWNER TO shoal;

--
-- Name: parts_id_seq; Type: SEQUENCE; Schema: shoal; Owner: shoal
--

ALTER TABLE shoal.parts ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME shoal.parts_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: pending; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.pending (
    space bigint NOT NULL,
    id bigint NOT NULL,
    consumer text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    attempts bigint NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.01');


ALTER TABLE shoal.pending OWNER TO shoal;

--
-- Name: recent_keys; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.recent_keys (
    part bigint NOT NULL,
    key bytea NOT NULL,
    id bigint NOT NULL,
    until bigint NOT NULL
);


ALTER TABLE shoal.recent_keys OWNER TO shoal;

--
-- Name: sessions; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.sessions (
    part bigint NOT NULL,
    session bytea NOT NULL,
    sequence bigint NOT NULL,
    minute bigint NOT NULL,
    outcomes bytea NOT NULL
)
WITH (fillfactor='50');


ALTER TABLE shoal.sessions OWNER TO shoal;

--
-- Name: tombstones; Type: TABLE; Schema: shoal; Owner: shoal
--

CREATE TABLE shoal.tombstones (
    space bigint NOT NULL,
    version bigint NOT NULL,
    key bytea NOT NULL
);


ALTER TABLE shoal.tombstones OWNER TO shoal;

--
-- Data for Name: entries; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6772c3b6c39f65', 1798525324872602, NULL, '\x6561726c79');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (4294967296, '\x68616e646c6564', 1798525325137082, NULL, '\x31');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6368616e676564', 1798525334287881, NULL, '\x6c617465');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (17179869184, '\x6578706972696e67', 1798525334378403, 1798525394378, '\x736f6f6e');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (12884901888, '\x636c6561726564', 1798525336800221, NULL, '\x676f6e65');


--
-- Data for Name: format; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.format (version) VALUES (1);


--
-- Data for Name: garbage; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.garbage (space) VALUES (12884901888);


--
-- Data for Name: messages; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (21474836480, 1, 1798525325195, 0, 642, '\xfd8b8f76c0a201000000020c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d381263652d646561646c6574746572747261696c14363635373a322d313739383532353332353134340962616420302034303001fb011a021165787465726e616c2f636f6e73756d6572011d737461747573203430303a2063616e6e6f742068616e646c6520626164');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 3, 1798525325494, 0, 490, '\xfdb69076c0a201000000010c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d38056561726c7900');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 4, 1798525334416, 0, 476, '\xfd90b376c0a201000000010c636f6e74656e742d747970650c746578742f782d6f72646572046c61746500');


--
-- Data for Name: parts; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (4, '\xbf59b5198ca8edec829b3ee80ddf5541', 6403, '\xbd5849aa39958354bf59b5198ca8edec', 'bucket `external/scratch`', 0, 1798525334378403, 1798525324431037, 1, 396, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (2, '\xbf59b5198ca8edec829b3ee80ddf5541', 6401, '\xbd5849aa39958354bf59b5198ca8edec', 'bucket `external/notes`', 0, 1798525334332377, 1798525324415137, 2, 791, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (5, '\xbf59b5198ca8edec829b3ee80ddf5541', 6656, '\xbd5849aa39958354bf59b5198ca8edec', 'topic `external/dead`', 0, 1798525324436942, 1798525324436942, 1, 642, '{"last_id":1,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":1,"handled":0,"retried":0,"dead_lettered":0,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{}}');
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (6, '\xbf59b5198ca8edec829b3ee80ddf5541', 6657, '\xbd5849aa39958354bf59b5198ca8edec', 'topic `external/orders`', 0, 1798525324444945, 1798525324444945, 2, 966, '{"last_id":4,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":4,"handled":1,"retried":0,"dead_lettered":1,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{"external/consumer":{"ready":2,"timed":0}}}');
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (1, '\xbf59b5198ca8edec829b3ee80ddf5541', 6400, '\xbd5849aa39958354bf59b5198ca8edec', 'bucket `external/done`', 0, 1798525325137082, 1798525324404222, 1, 392, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (3, '\xbf59b5198ca8edec829b3ee80ddf5541', 6402, '\xbd5849aa39958354bf59b5198ca8edec', 'bucket `external/runs`', 1, 1798525336830078, 1798525336830078, 0, 0, NULL);


--
-- Data for Name: pending; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 3, 'external/consumer', 0, 0);
INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 4, 'external/consumer', 0, 0);


--
-- Data for Name: recent_keys; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x7ac4532f5b27db6de767574405d80ed7', 1, 1798525445059);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\xf7d190f42d6a2904fb2e2e1342e7f592', 2, 1798525445144);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\xbc1757033e14a137cff8a44e1ac9cab0', 3, 1798525445494);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x200651a8b2d5912f692db89468a7d47d', 4, 1798525454416);


--
-- Data for Name: sessions; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xacc8ca6a7d7370641e36fbf567425c24', 1, 29975422, '\x0100000100fd9acb1bcfbf63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x5e0eb05d921d1719a73fee22c12bf9f8', 1, 29975422, '\x0100000100fda6d61ccfbf63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x9d128bbb39bbe89eee270f2ffe371c00', 1, 29975422, '\x0100000100fd09b51dcfbf63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (1, '\x01a2c0768110767da739c7866b79628e', 2, 29975422, '\x0100000102fdbad41fcfbf63060002');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2c076812773fe8bc8e68c0d2ef3ce', 3, 29975422, '\x01000001040200');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2c0768110767da739c7850cdb8317', 3, 29975422, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2c0768110767da739c7866b79628e', 3, 29975422, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2c076812773fe8bc8e68dffe76e56', 3, 29975422, '\x01000001040300');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xabf6982998dd964d1bb2d3b581b88fce', 1, 29975422, '\x0100000100fd0976abcfbf63060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x06f51b9d3dce28d1b8630f57532f914e', 1, 29975422, '\x010000010101');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (4, '\xca91c457e3597299caf392d3c1a869dc', 1, 29975422, '\x0100000100fda3d7accfbf63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2c076a55874198c3c431a2ea26b19', 1, 29975422, '\x01000001040400');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\x5b2dfca69bd590a5d91416774fc40aeb', 1, 29975422, '\x0100000100fdddcbd1cfbf63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\x01a2c076a55874198c3c43190d7c8bbc', 2, 29975422, '\x010000010301');


--
-- Data for Name: tombstones; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.tombstones (space, version, key) VALUES (8589934592, 1798525334332377, '\x72656d6f766564');


--
-- Name: parts_id_seq; Type: SEQUENCE SET; Schema: shoal; Owner: shoal
--

SELECT pg_catalog.setval('shoal.parts_id_seq', 6, true);


--
-- Name: entries entries_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.entries
    ADD CONSTRAINT entries_pkey PRIMARY KEY (space, key);


--
-- Name: garbage garbage_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.garbage
    ADD CONSTRAINT garbage_pkey PRIMARY KEY (space);


--
-- Name: messages messages_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.messages
    ADD CONSTRAINT messages_pkey PRIMARY KEY (space, id);


--
-- Name: parts parts_origin_part_key; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.parts
    ADD CONSTRAINT parts_origin_part_key UNIQUE (origin, part);


--
-- Name: parts parts_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.parts
    ADD CONSTRAINT parts_pkey PRIMARY KEY (id);


--
-- Name: pending pending_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.pending
    ADD CONSTRAINT pending_pkey PRIMARY KEY (space, id, consumer);


--
-- Name: recent_keys recent_keys_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.recent_keys
    ADD CONSTRAINT recent_keys_pkey PRIMARY KEY (part, key);


--
-- Name: sessions sessions_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.sessions
    ADD CONSTRAINT sessions_pkey PRIMARY KEY (part, session);


--
-- Name: tombstones tombstones_pkey; Type: CONSTRAINT; Schema: shoal; Owner: shoal
--

ALTER TABLE ONLY shoal.tombstones
    ADD CONSTRAINT tombstones_pkey PRIMARY KEY (space, version);


--
-- Name: entries_space_expires_at_idx; Type: INDEX; Schema: shoal; Owner: shoal
--

CREATE INDEX entries_space_expires_at_idx ON shoal.entries USING btree (space, expires_at) WHERE (expires_at IS NOT NULL);


--
-- Name: entries_space_version_idx; Type: INDEX; Schema: shoal; Owner: shoal
--

CREATE INDEX entries_space_version_idx ON shoal.entries USING btree (space, version);


--
-- Name: pending_space_consumer_due_id_idx; Type: INDEX; Schema: shoal; Owner: shoal
--

CREATE INDEX pending_space_consumer_due_id_idx ON shoal.pending USING btree (space, consumer, due, id);


--
-- Name: recent_keys_until_idx; Type: INDEX; Schema: shoal; Owner: shoal
--

CREATE INDEX recent_keys_until_idx ON shoal.recent_keys USING btree (until);


--
-- Name: sessions_minute_idx; Type: INDEX; Schema: shoal; Owner: shoal
--

CREATE INDEX sessions_minute_idx ON shoal.sessions USING btree (minute);


--
-- PostgreSQL database dump complete
--


