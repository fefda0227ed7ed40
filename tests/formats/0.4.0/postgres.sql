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

INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6772c3b6c39f65', 1798820279885440, NULL, '\x6561726c79');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (4294967296, '\x68616e646c6564', 1798820280633598, NULL, '\x31');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6368616e676564', 1798820341859787, NULL, '\x6c617465');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (17179869184, '\x6578706972696e67', 1798820342170193, 1798820402170, '\x736f6f6e');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (12884901888, '\x636c6561726564', 1798820345562011, NULL, '\x676f6e65');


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

INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (21474836480, 1798820280745000, 1798820280745, 0, 668, '\xfda9390bd2a201000000020c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d381263652d646561646c6574746572747261696c2e3436303439373939313231363634313a313739383832303238303537393030302d313739383832303238303537390962616420302034303001fd01ae2f0bd2a20100fdb8b3d67b046406001165787465726e616c2f636f6e73756d6572011d737461747573203430303a2063616e6e6f742068616e646c6520626164');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 1798820281593000, 1798820281593, 0, 490, '\xfdf93c0bd2a201000000010c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d38056561726c7900');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 1798820342322000, 1798820342322, 0, 476, '\xfd322a0cd2a201000000010c636f6e74656e742d747970650c746578742f782d6f72646572046c61746500');


--
-- Data for Name: parts; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (4, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216387, '\xb32a7488101b9f403331026c96fb45e6', 'bucket `external/scratch`', 0, 1798820342170193, 1798820328859877, 1, 396, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (3, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216386, '\xb32a7488101b9f403331026c96fb45e6', 'bucket `external/runs`', 1, 1798820345619846, 1798820345619846, 0, 0, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (2, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216385, '\xb32a7488101b9f403331026c96fb45e6', 'bucket `external/notes`', 0, 1798820341996052, 1798820328807630, 2, 791, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (6, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216641, '\xb32a7488101b9f403331026c96fb45e6', 'topic `external/orders`', 0, 1798820342322000, 1798820328908970, 2, 966, '{"last_id":1798820342322000,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":4,"handled":1,"retried":0,"dead_lettered":1,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{"external/consumer":{"ready":2,"timed":0}},"declared_at":{"retention":1798820278189,"consumers":{"external/consumer":1798820279103}}}');
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (1, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216384, '\xb32a7488101b9f403331026c96fb45e6', 'bucket `external/done`', 0, 1798820328768095, 1798820328768095, 1, 392, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (5, '\x3331026c96fb45e6e4cdc4c9bce08baa', 460497991216640, '\xb32a7488101b9f403331026c96fb45e6', 'topic `external/dead`', 0, 1798820328879652, 1798820328879652, 1, 668, '{"last_id":1798820280745000,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":1,"handled":0,"retried":0,"dead_lettered":0,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{},"declared_at":{"retention":1798820278189,"consumers":{}}}');


--
-- Data for Name: pending; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 1798820281593000, 'external/consumer', 0, 0);
INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 1798820342322000, 'external/consumer', 0, 0);


--
-- Data for Name: recent_keys; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\xb5f3c7d777d64a73b8a700098a27d50e', 1798820280378000, 1798820400378);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x6a3e450b5dce353f50669d03e052178a', 1798820280579000, 1798820400579);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x575bf0abdef4314781fc6ad3c6cb24a0', 1798820281593000, 1798820401593);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x200651a8b2d5912f692db89468a7d47d', 1798820342322000, 1798820462322);


--
-- Data for Name: sessions; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x6951be93da4b7bfc560c1c0d97870a56', 1, 29980337, '\x0100000100fd801ecc7b0464060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x7e0e96c4dac70b1e7333f15b568f70fa', 1, 29980338, '\x0100000100fd8176ce7b0464060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xb91e09ceff05f35c73f1f180c6f0012b', 1, 29980338, '\x0100000100fd47d2d07b0464060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2d20b382c71d68f2440fa3d7ddb0a', 1, 29980338, '\x0100000104fdb8b3d67b0464060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (1, '\x01a2d20b38e7766c939ebda980103cb1', 1, 29980338, '\x0100000102fdfe88d77b0464060002');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2d20b396771ae9e12e55cc2de78bc', 1, 29980338, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2d20b396771ae9e12e55b3ddc2c92', 1, 29980338, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2d20b382c71d68f2440f9e2db7842', 2, 29980338, '\x0100000104fda82ce67b0464060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xe278292e454c6ab0c43a2604a3c6baef', 1, 29980339, '\x0100000100fdcbc57d7f0464060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x7c0c25c6f5c97b3f7b6b997c28b680da', 1, 29980339, '\x010000010101');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (4, '\x2345879279cd675eed347d82a904c489', 1, 29980339, '\x0100000100fd5182827f0464060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2d20c2a2b7155990323aa62f92827', 1, 29980339, '\x0100000104fd50d3847f0464060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\xbec06c9cbec8fb299d52a79150e90901', 1, 29980339, '\x0100000100fd9b43b67f0464060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\x01a2d20c370b77fd8c2a8ce6fc41a2e0', 1, 29980339, '\x010000010301');


--
-- Data for Name: tombstones; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.tombstones (space, version, key) VALUES (8589934592, 1798820341996052, '\x72656d6f766564');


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


