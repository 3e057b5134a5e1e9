-- The tables of mosquitto-go-auth's manual, filled from `devices`. The scenario adds the PBKDF2 hashes.
CREATE TABLE test_user (id bigserial PRIMARY KEY, username varchar(100) NOT NULL, password_hash varchar(200) NOT NULL,
    is_admin boolean NOT NULL);
CREATE TABLE test_acl (id bigserial PRIMARY KEY, test_user_id bigint NOT NULL REFERENCES test_user ON DELETE CASCADE,
    topic varchar(200) NOT NULL, rw integer NOT NULL);
CREATE INDEX ON test_user (username);
CREATE INDEX ON test_acl (test_user_id);
INSERT INTO test_user SELECT n, username, '', false FROM devices;
INSERT INTO test_acl (test_user_id, topic, rw)
    SELECT n, topic, rw FROM devices, LATERAL (VALUES ('up/%c/#', 2), ('down/' || n, 1), ('down/+', 4)) acl (topic, rw);
