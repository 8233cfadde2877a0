-- What pg_dump --inserts --no-owner wrote of a schema of format 1, without its settings.
CREATE TABLE recorded.backup_marks (
    height bigint,
    time_ms bigint
);
CREATE TABLE recorded.entries (
    name bytea NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    expires_ms bigint,
    value bytea
);
CREATE TABLE recorded.items (
    id bigint NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    group_key bytea NOT NULL,
    claimed_until_ms bigint,
    value bytea NOT NULL
);
CREATE SEQUENCE recorded.items_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE recorded.items_id_seq OWNED BY recorded.items.id;
CREATE TABLE recorded.locks (
    name bytea NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    token bytea NOT NULL,
    until_ms bigint NOT NULL
);
CREATE TABLE recorded.open_groups (
    name bytea NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE recorded.placement (
    id text NOT NULL,
    state text NOT NULL
);
CREATE TABLE recorded.revision (
    number bigint,
    writer text NOT NULL,
    written_by bigint NOT NULL
);
CREATE TABLE recorded.store_format (
    version_num character varying(32) NOT NULL
);
CREATE TABLE recorded.stores (
    name text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea
);
ALTER TABLE ONLY recorded.items ALTER COLUMN id SET DEFAULT nextval('recorded.items_id_seq'::regclass);
INSERT INTO recorded.entries VALUES ('\x014d62a57571a1bf77990429f5d02f77', 'own/cards', NULL, '\x4c29f188179288f331d05c11616af87bf67dea8c1e2539021d39e17259dd30d1a0264b4a59add5b4047b829269d245563ceff018');
INSERT INTO recorded.entries VALUES ('\x1c158fffe9beecbe0b7d24c5ca2b55a3', 'own/sessions', 1060000, '\x158f546c2b880c27aee63b78b022cd9b0cfa522801ae436e3d7c723f042f2ed341cc5fa576634a823eacf7ddb581b8fb00d1157b2e18e5');
INSERT INTO recorded.entries VALUES ('\x6d056c36359c1bbc91c723477ea24af9', 'own/counters', NULL, '\x57604d148e863457281be15bef8c152979c8de6043c60a1495c5da17af36f6ac159014e62e595d899f12dd3411231f88463a59a04f76');
INSERT INTO recorded.items VALUES (1, 'own/details', '\xdf23db807f17b5df7c9019147e51c1c3', NULL, '\x4d27e7f095ae085341065004ad4e9ead3ccfe914355b463895736449b5feb33a986c53c6e21463acd65c77e8df87d41fc08433058a11');
INSERT INTO recorded.open_groups VALUES ('\xa8a43c1f620fa617b4ae647284205b35', 'own/details');
INSERT INTO recorded.placement VALUES ('4b9e4792-ff6a-462f-b343-4d424bb851db', 'in use');
INSERT INTO recorded.store_format VALUES ('1');
INSERT INTO recorded.stores VALUES ('own', '\x528a3f46ba8a7dd53fac56af6fd4a459');
SELECT pg_catalog.setval('recorded.items_id_seq', 1, true);
ALTER TABLE ONLY recorded.entries
    ADD CONSTRAINT entries_pkey PRIMARY KEY (name, kind);
ALTER TABLE ONLY recorded.items
    ADD CONSTRAINT items_pkey PRIMARY KEY (id);
ALTER TABLE ONLY recorded.locks
    ADD CONSTRAINT locks_pkey PRIMARY KEY (name, kind);
ALTER TABLE ONLY recorded.open_groups
    ADD CONSTRAINT open_groups_pkey PRIMARY KEY (name, kind);
ALTER TABLE ONLY recorded.placement
    ADD CONSTRAINT placement_pkey PRIMARY KEY (id);
ALTER TABLE ONLY recorded.revision
    ADD CONSTRAINT revision_pkey PRIMARY KEY (writer);
ALTER TABLE ONLY recorded.store_format
    ADD CONSTRAINT store_format_pkc PRIMARY KEY (version_num);
ALTER TABLE ONLY recorded.stores
    ADD CONSTRAINT stores_pkey PRIMARY KEY (name);
CREATE INDEX claims ON recorded.items USING btree (kind, claimed_until_ms) WHERE (claimed_until_ms IS NOT NULL);
CREATE INDEX expiry ON recorded.entries USING btree (kind, expires_ms) WHERE (expires_ms IS NOT NULL);
CREATE INDEX items_by_group ON recorded.items USING btree (kind, group_key, id);
CREATE INDEX items_in_order ON recorded.items USING btree (kind, id);
CREATE INDEX kinds ON recorded.entries USING btree (kind, name);
