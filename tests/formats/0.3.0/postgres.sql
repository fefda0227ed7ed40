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

INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6772c3b6c39f65', 1798712366285826, NULL, '\x6561726c79');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (4294967296, '\x68616e646c6564', 1798712366440110, NULL, '\x31');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (8589934592, '\x6368616e676564', 1798712385181729, NULL, '\x6c617465');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (17179869184, '\x6578706972696e67', 1798712385269348, 1798712445269, '\x736f6f6e');
INSERT INTO shoal.entries (space, key, version, expires_at, value) VALUES (12884901888, '\x636c6561726564', 1798712387677236, NULL, '\x676f6e65');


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

INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (21474836480, 1798712366514000, 1798712366514, 0, 668, '\xfdb2959ccba201000000020c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d381263652d646561646c6574746572747261696c2e3436303437303336353630333538353a313739383731323336363438363030302d313739383731323336363438360962616420302034303001fd0147929ccba20100fdf051a85beb6306001165787465726e616c2f636f6e73756d6572011d737461747573203430303a2063616e6e6f742068616e646c6520626164');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 1798712367264000, 1798712367264, 0, 490, '\xfda0989ccba201000000010c636f6e74656e742d7479706519746578742f706c61696e3b20636861727365743d7574662d38056561726c7900');
INSERT INTO shoal.messages (space, id, at, due, bytes, content) VALUES (25769803776, 1798712385305000, 1798712385305, 0, 476, '\xfd19df9ccba201000000010c636f6e74656e742d747970650c746578742f782d6f72646572046c61746500');


--
-- Data for Name: parts; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (4, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603331, '\x9e6bfc20dc233fe3af969a747bbc106a', 'bucket `external/scratch`', 0, 1798712385269348, 1798712381813840, 1, 396, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (2, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603329, '\x9e6bfc20dc233fe3af969a747bbc106a', 'bucket `external/notes`', 0, 1798712385219281, 1798712381797235, 2, 791, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (3, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603330, '\x9e6bfc20dc233fe3af969a747bbc106a', 'bucket `external/runs`', 1, 1798712387692609, 1798712387692609, 0, 0, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (6, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603585, '\x9e6bfc20dc233fe3af969a747bbc106a', 'topic `external/orders`', 0, 1798712385305000, 1798712381829139, 2, 966, '{"last_id":1798712385305000,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":4,"handled":1,"retried":0,"dead_lettered":1,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{"external/consumer":{"ready":2,"timed":0}},"declared_at":{"retention":1798712365638,"consumers":{"external/consumer":1798712366001}}}');
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (1, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603328, '\x9e6bfc20dc233fe3af969a747bbc106a', 'bucket `external/done`', 0, 1798712381787992, 1798712381787992, 1, 392, NULL);
INSERT INTO shoal.parts (id, origin, part, owner, name, generation, revision, compacted, items, bytes, topic) OVERRIDING SYSTEM VALUE VALUES (5, '\xaf969a747bbc106a2e5d3968d69b41ce', 460470365603584, '\x9e6bfc20dc233fe3af969a747bbc106a', 'topic `external/dead`', 0, 1798712381824235, 1798712381824235, 1, 668, '{"last_id":1798712366514000,"retention_ms":null,"max_bytes":1048576,"configured_as_of":0,"counters":{"published":1,"handled":0,"retried":0,"dead_lettered":0,"dropped":0,"expired":0},"bulk_counters":{"purged":0,"redriven":0,"replayed":0},"consumers":{},"declared_at":{"retention":1798712365638,"consumers":{}}}');


--
-- Data for Name: pending; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 1798712367264000, 'external/consumer', 0, 0);
INSERT INTO shoal.pending (space, id, consumer, due, attempts) VALUES (25769803776, 1798712385305000, 'external/consumer', 0, 0);


--
-- Data for Name: recent_keys; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x6c034bed56aeb727d5e3d6274b5fb34a', 1798712366408000, 1798712486408);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\xec88a344f78890ab0fd6d04747953912', 1798712366486000, 1798712486486);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x22ff7ec6bae6f5541c461f1bae038fb5', 1798712367264000, 1798712487264);
INSERT INTO shoal.recent_keys (part, key, id, until) VALUES (6, '\x200651a8b2d5912f692db89468a7d47d', 1798712385305000, 1798712505305);


--
-- Data for Name: sessions; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xc983c9bd4b8ded77b1fdf781d10e6c0d', 1, 29978539, '\x0100000100fd0244a55beb63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x782598d3736545129fc5261b8a798284', 1, 29978539, '\x0100000100fd2808a65beb63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xaf61c1f8bdc14b9a81249cf6d200aae8', 1, 29978539, '\x0100000100fdff9ba65beb63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (1, '\x01a2cb9c956272e685b35d82cef261b0', 1, 29978539, '\x0100000102fdae9ea75beb63060002');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2cb9c956e7707a57118792363616b', 1, 29978539, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2cb9c954670548e138dccef518f44', 1, 29978539, '\x0100000104fdf051a85beb63060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2cb9c956e7707a571187a02daf702', 1, 29978539, '\x010000010501');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2cb9c954670548e138dcb04fe3f68', 2, 29978539, '\x0100000104fd0031b45beb63060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\xdb755ff9e12feac25c3a6ea693c9272b', 1, 29978539, '\x0100000100fd2198c55ceb63060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (2, '\x6c6a52cf4bc312ee22f264970f787217', 1, 29978539, '\x010000010101');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (4, '\x1bdf8508ffe42c1c67304b8ad9cdf967', 1, 29978539, '\x0100000100fd64eec65ceb63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (6, '\x01a2cb9cdf1775bd92c84906eb001cde', 1, 29978539, '\x0100000104fda879c75ceb63060000');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\xfb09808ced3eec292d1d82551342e64f', 1, 29978539, '\x0100000100fd34aceb5ceb63060001');
INSERT INTO shoal.sessions (part, session, sequence, minute, outcomes) VALUES (3, '\x01a2cb9ce86a719d801b6e23ae60adbe', 1, 29978539, '\x010000010301');


--
-- Data for Name: tombstones; Type: TABLE DATA; Schema: shoal; Owner: shoal
--

INSERT INTO shoal.tombstones (space, version, key) VALUES (8589934592, 1798712385219281, '\x72656d6f766564');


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


